//! The adapter against a real ActiveMQ Classic.

use crate::stand::Running;
use async_trait::async_trait;
use outbox_amqp1::ADAPTER;
use outbox_broker_kit::conformance::{PASSWORD, Proxy, Refusal, Server, Stand};
use outbox_broker_kit::{Adapter, Address, Opened};
use outbox_test_servers::activemq;

outbox_broker_kit::conformance! {
    ClassicStand {
        bytes_headers_and_id_arrive_unchanged,
        what_a_writer_chooses_changes_no_delivery,
        a_structured_event_reads_back,
        raw_format_adds_only_the_id,
        messages_of_a_key_keep_their_order,
        a_message_too_large_fails_alone,
        a_forbidden_place_holds_up_its_own_messages_only,
        a_wrong_password_is_told_and_not_shown,
        a_relay_that_dies_loses_nothing,
        a_killed_server_loses_nothing,
        a_frozen_server_is_recognised,
        a_cut_in_a_batch_loses_nothing,
        a_network_that_is_silent_or_resets_loses_nothing,
        a_slow_network_only_takes_longer,
        consumers_apply_each_message_once_and_in_order,
        a_failing_message_stops_no_other_worker,
        security_option_is_obeyed_or_rejected,
        long_rotated_password_needs_no_restart,
        long_moved_name_is_followed,
    }
    with_relay {
        long_slow_link_causes_no_duplicates,
        long_outage_uses_no_retry_attempts,
        long_message_that_ends_connections_fails_alone,
    }
    except {
        a_missing_place_holds_up_its_own_messages_only: "Classic makes a queue when it is first used",
        a_full_place_holds_up_its_own_messages_only: "Classic stops the whole connection, unless its settings say that it refuses",
        a_certificate_of_another_name_is_refused: "TLS is ours, and is tried in front of Artemis",
        a_repeated_message_is_stored_once: "Classic stores a message again: its consumers know it by its id",
        an_older_epoch_is_shut_out: "AMQP knows no epochs of publishers",
    }
}

/// One server that makes each queue when it is first used.
pub struct ClassicStand(Running);

#[async_trait]
impl Stand for ClassicStand {
    async fn start() -> Self {
        let server = activemq::start_with(PASSWORD, "").expect("ActiveMQ Classic starts");
        Self(Running::new(server).await)
    }

    fn adapter(&self) -> &'static Adapter {
        &ADAPTER
    }

    fn proxy(&self) -> &Proxy {
        &self.0.proxy
    }

    fn server(&self) -> &dyn Server {
        &self.0.node
    }

    fn address(&self, password: &str) -> Address {
        // For a message beyond its own limit Classic would end the connection.
        let address = self.0.address(password) + "?max_message_size=2000000";
        address.parse().expect("an address")
    }

    async fn create(&self, _topic: &str) {}

    fn source_address(&self, topic: &str) -> Address {
        self.0.source_address(topic)
    }

    async fn read(&self, topic: &str, _count: usize) -> Vec<Opened> {
        self.0.client().await.read(topic).await
    }

    async fn spoil(&self, topic: &str, _refusal: Refusal) {
        activemq::forbid(&self.0.node.get(), &[topic]).expect("forbidden");
    }

    async fn mend(&self, _topic: &str, _refusal: Refusal) {
        activemq::forbid(&self.0.node.get(), &[]).expect("allowed");
    }
}

#[test]
fn valid_headers_become_properties_and_invalid_ones_fail_nothing() {
    GROUND.run_among_others(async |stand: &ClassicStand| {
        crate::properties::headers_become_properties(stand, &stand.0, "queue://replies").await;
    });
}
