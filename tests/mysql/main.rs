//! The store and the inbox on MySQL and MariaDB.

/// Runs each named function, which takes a `Flavor`, on MariaDB and on three versions of MySQL.
macro_rules! on_each_server {
    ($($case:ident,)*) => {
        on_each_server!(@mysql MYSQL $($case)*);
        on_each_server!(@mariadb MariaDb $($case)*);
        on_each_server!(@long_oldest OLDEST $($case)*);
        on_each_server!(@long_newest NEWEST $($case)*);
    };
    (@$server:ident $flavor:ident $($case:ident)*) => {
        mod $server {$(
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $case() {
                super::$case(super::Flavor::$flavor).await;
            }
        )*}
    };
}

mod conformance;
mod connecting;
mod counting;
mod damage;
mod dedup;
mod enqueue;
mod failover;
mod heartbeat;
mod inbox;
mod migrating;
mod prepared;
mod process_list;
mod protecting;
mod queue;
mod reading;
mod roles;
mod round_trips;
mod runs;
mod sequencer;
mod timers;
mod visits;

/// How long a test waits for something that the server or the store does by itself.
const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(60);
