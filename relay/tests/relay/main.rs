//! The relay as a whole, on a store and a broker in memory and on paused time.

mod alerts;
mod blame;
mod brokers;
mod crowds;
mod damage;
mod delivery;
mod failing_keys;
mod failover;
mod holding;
mod http;
mod isolation;
mod large;
mod latency;
mod leases;
mod maintenance;
mod markers;
mod once;
mod progress;
mod reload;
mod requests;
mod sinks;
mod stores;
mod support;
mod telemetry;
mod timers;
mod waking;
