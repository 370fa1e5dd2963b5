# Scenarios for test_alerts.py. Each one changes some series of a healthy deployment, and lists ALL
# alerts that fire at the time `at` (default: 30m), with their labels.
#
# Series are in promtool's notation, with one sample a minute. `instance` is relay a, which leads
# the destination, the standby relay b, the bundled broker, or a service with a consumer.

healthy:
  up{instance="a"}: 1x60
  up{instance="b"}: 1x60
  up{instance="broker"}: 1x60
  outbox_relay_beats_total{instance="a"}: 0+80x60
  outbox_relay_beats_total{instance="b"}: 0+80x60
  outbox_relay_beat_failures_total{instance="a"}: 3x60
  outbox_relay_beat_failures_total{instance="b"}: 0x60
  outbox_relay_sent_total{instance="a",destination="d"}: 0+600x60
  outbox_relay_sent_total{instance="b",destination="d"}: 0x60
  outbox_relay_outage{instance="a",destination="d"}: 0x60
  outbox_relay_outage{instance="b",destination="d"}: 0x60
  outbox_relay_oldest_pending_seconds{instance="a",destination="d"}: 299x60
  outbox_relay_oldest_pending_seconds{instance="b",destination="d"}: 0x60
  outbox_relay_oldest_waiting_seconds{instance="a",destination="d"}: 299x60
  outbox_relay_lag_seconds{instance="a",destination="d"}: 299x60
  outbox_relay_dead_messages{instance="a",destination="d"}: 0x60
  outbox_relay_unrouted_total{instance="a",destination="d"}: 7x60
  outbox_relay_unexpected_duplicates_total{instance="a",destination="d"}: 7x60
  outbox_relay_gap_age_seconds{instance="a",destination="d"}: 59x60
  outbox_relay_maintenance_total{instance="a",result="ok"}: 0+1x60
  outbox_relay_maintenance_total{instance="a",result="failed"}: 0x60
  outbox_relay_default_partition_rows{instance="a"}: 0x60
  outbox_relay_reconciled_missing{instance="a",destination="d"}: 0x60
  outbox_relay_reconciled_undecided{instance="a",destination="d"}: 0x60
  outbox_relay_reconciled_unexpected{instance="a",destination="d"}: 0x60
  outbox_relay_reconciled_timestamp_seconds{instance="a",destination="d"}: 60x60
  outbox_relay_consumer_unapplied_seconds{instance="a",consumer="c"}: 1199x60
  outbox_relay_consumer_near_exhaustion{instance="a",consumer="c"}: 0x60
  outbox_relay_consumer_silent_seconds{instance="a",consumer="c"}: 0x60
  outbox_relay_consumer_unavailable_seconds{instance="a",consumer="c"}: 300x60
  outbox_relay_check_state{instance="a",check="autovacuum"}: 1x60
  outbox_relay_check_state{instance="a",check="dead_letters"}: 0x60
  outbox_relay_check_state{instance="a",check="disk"}: 0x60
  outbox_relay_undecided_age_seconds{instance="a",client="shop"}: 1799x60
  outbox_relay_alert_failures_total{instance="a"}: 7x60
  outbox_relay_alerts_dropped_total{instance="a"}: 7x60
  outbox_runtime_stalled_workers{instance="a"}: 0x60
  outbox_broker_fetch_errors_total{instance="broker"}: 7x60
  outbox_broker_produce_errors_total{instance="broker"}: 7x60
  outbox_broker_refused_total{instance="broker"}: 7x60
  outbox_broker_failed_logins_total{instance="broker"}: 0+1x60
  outbox_consumer_dead_total{instance="service",consumer="c"}: 7x60
  outbox_consumer_offsets_lost_total{instance="service",consumer="c"}: 7x60

# What differs in the scenarios with `stores: many`. All stores are dormant.
dormant:
  outbox_relay_stores{instance="a",state="dormant"}: 500x60
  outbox_relay_stores{instance="b",state="dormant"}: 500x60
  outbox_relay_beats_total{instance="a"}: 9x60
  outbox_relay_beats_total{instance="b"}: 0x60
  outbox_relay_sent_total{instance="a",destination="d"}: 5x60
  outbox_relay_oldest_pending_seconds{instance="a",destination="d"}: 0x60
  outbox_relay_lag_seconds{instance="a",destination="d"}: 0x60
  outbox_relay_maintenance_total{instance="a",result="ok"}: 7x60
  outbox_relay_server_outage{instance="a",server="db1"}: 0x60
  outbox_relay_server_outage{instance="b",server="db1"}: 0x60
  outbox_relay_store_failing{instance="a",store="t1"}: 0x60
  outbox_relay_discovery_failing{instance="a"}: 0x60

scenarios:
  every value is just below its threshold:
    series: {}

  nothing is enqueued:
    series:
      outbox_relay_sent_total{instance="a",destination="d"}: 5x60
      outbox_relay_oldest_pending_seconds{instance="a",destination="d"}: 0x60
      outbox_relay_lag_seconds{instance="a",destination="d"}: 0x60

  a relay restarts:
    series:
      up{instance="a"}: 1x26 0x2 1x30
      outbox_relay_beats_total{instance="a"}: 0+80x26 _x3 0+80x30
      outbox_relay_unrouted_total{instance="a",destination="d"}: 7x26 _x3 0x30

  one relay is down:
    series:
      up{instance="b"}: 0x60
    firing:
      OutboxInstanceDown: { instance: b }

  all relays are down:
    series:
      up{instance="a"}: 0x60
      up{instance="b"}: 0x60
    firing:
      OutboxDown: {}

  all targets are gone:
    series:
      up{instance="a"}: 1x20 stale
      up{instance="b"}: 1x20 stale
      up{instance="broker"}: 1x20 stale
    firing:
      OutboxTargetsAbsent: { job: "", namespace: "" }

  another job is down:
    series:
      up{instance="service"}: 0x60

  the store is down:
    series:
      outbox_relay_beats_total{instance="a"}: 9x60
      outbox_relay_beats_total{instance="b"}: 9x60
      outbox_relay_beat_failures_total{instance="a"}: 0+12x60
      outbox_relay_beat_failures_total{instance="b"}: 0+12x60
      outbox_relay_check_state{instance="a",check="status"}: 2x60
      outbox_relay_check_state{instance="a",check="store"}: 2x60
    firing:
      OutboxStoreUnavailable: {}

  the store is read-only:
    series:
      outbox_relay_beats_total{instance="a"}: 9x60
      outbox_relay_beats_total{instance="b"}: 9x60
      outbox_relay_beat_failures_total{instance="a"}: 0+12x60
      outbox_relay_check_state{instance="a",check="read_only"}: 3x60
      outbox_relay_check_state{instance="a",check="relays"}: 3x60
    firing:
      OutboxStoreUnavailable: {}

  the destinations were deleted under running relays:
    series:
      outbox_relay_check_state{instance="a",check="relays"}: 3x60
    firing:
      OutboxCheckFailed: { check: relays }

  one relay cannot reach the store:
    series:
      outbox_relay_beats_total{instance="b"}: 9x60
      outbox_relay_beat_failures_total{instance="b"}: 0+12x60
    firing:
      OutboxHeartbeatsFailing: { instance: b }

  a few heartbeats fail:
    series:
      outbox_relay_beat_failures_total{instance="b"}: 0+7x60

  the broker is down, and the relays pass the destination back and forth:
    series:
      outbox_relay_outage{instance="a",destination="d"}: 0x10 1x15 0x30
      outbox_relay_outage{instance="b",destination="d"}: 0x26 1x30
      outbox_relay_sent_total{instance="a",destination="d"}: 5x60
      outbox_relay_oldest_pending_seconds{instance="a",destination="d"}: 0x10 0+60x50
      outbox_relay_check_state{instance="a",check="waiting"}: 0x10 3x50
    firing:
      OutboxBrokerUnavailable: { destination: d }

  the broker is down for a minute:
    series:
      outbox_relay_outage{instance="a",destination="d"}: 0x28 1 1 0x30

  the destination is paused or stopped:
    series:
      outbox_relay_sent_total{instance="a",destination="d"}: 5x60
      outbox_relay_oldest_pending_seconds{instance="a",destination="d"}: 0+60x60
      outbox_relay_oldest_pending_seconds{instance="b",destination="d"}: 0+60x60
    firing:
      OutboxDestinationStalled: { destination: d }

  the store is a copy, and its messages wait:
    series:
      outbox_relay_sent_total{instance="a",destination="d"}: 5x60
      outbox_relay_oldest_pending_seconds{instance="a",destination="d"}: 0+60x60
      outbox_relay_check_state{instance="a",check="progress"}: 3x60
      outbox_relay_check_state{instance="a",check="waiting"}: 3x60
    firing:
      OutboxCheckFailed: { check: progress }

  a check fails while the other relay takes over the checks, and a destination is paused:
    series:
      outbox_relay_sent_total{instance="a",destination="d"}: 5x60
      outbox_relay_oldest_pending_seconds{instance="a",destination="d"}: 0+60x60
      outbox_relay_check_state{instance="a",check="capture"}: 3x28 0x30
      outbox_relay_check_state{instance="b",check="capture"}: _x29 3x30
    firing:
      OutboxCheckFailed: { check: capture }
      OutboxDestinationStalled: { destination: d }

  one check fails and another is unknown, both briefly:
    series:
      outbox_relay_check_state{instance="a",check="capture"}: 0x29 3 0x30
      outbox_relay_check_state{instance="a",check="store"}: 0x25 2x30

  an inbox and the disk use cannot be read:
    series:
      outbox_relay_check_state{instance="a",check="consumers"}: 2x60
      outbox_relay_check_state{instance="a",check="disk"}: 2x60
    firing:
      OutboxCheckUnknown: [{ check: consumers }, { check: disk }]

  the store exceeds its size limit, and a crashing consumer has dead letters:
    series:
      outbox_relay_check_state{instance="a",check="disk"}: 1x60
      outbox_relay_check_state{instance="a",check="consumers"}: 3x60
      outbox_relay_check_state{instance="a",check="dead_letters"}: 1x60
    firing:
      OutboxSizeLimitExceeded: {}
      OutboxConsumerFailing: {}
      OutboxDeadLettersWaiting: {}

  the backlog is old:
    series:
      outbox_relay_oldest_pending_seconds{instance="a",destination="d"}: 301x60
    firing:
      OutboxDestinationLagging: { destination: d }

  a resend or a due delayed message waits, and nothing is sent:
    series:
      outbox_relay_sent_total{instance="a",destination="d"}: 5x60
      outbox_relay_oldest_waiting_seconds{instance="a",destination="d"}: 0+60x60
    firing:
      OutboxDestinationStalled: { destination: d }

  messages wait for a dead one at a quiet destination:
    series:
      outbox_relay_sent_total{instance="a",destination="d"}: 5x60
      outbox_relay_oldest_waiting_seconds{instance="a",destination="d"}: 0+60x60
      outbox_relay_dead_messages{instance="a",destination="d"}: 1x60
    firing:
      OutboxDeadMessages: { destination: d }

  reconciliation cannot decide:
    series:
      outbox_relay_reconciled_undecided{instance="a",destination="d"}: 20x60
    firing:
      OutboxMessagesUndecided: { destination: d }

  one topic's messages are held:
    series:
      outbox_relay_lag_seconds{instance="a",destination="d"}: 301x60
    firing:
      OutboxDestinationLagging: { destination: d }

  messages are dead:
    series:
      outbox_relay_dead_messages{instance="a",destination="d"}: 2000x60
    firing:
      OutboxDeadMessages: { destination: d }

  dead messages were resent:
    series:
      outbox_relay_dead_messages{instance="a",destination="d"}: 2000x27 0x30

  one message is unrouted, and one is an unexpected duplicate:
    series:
      outbox_relay_unrouted_total{instance="a",destination="d"}: 0x20 1x40
      outbox_relay_unexpected_duplicates_total{instance="a",destination="d"}: 0x20 1x40
    firing:
      OutboxUnroutedMessages: {}
      OutboxUnexpectedDuplicates: { destination: d }

  a transaction stays open:
    series:
      outbox_relay_gap_age_seconds{instance="a",destination="d"}: 0+60x60
    firing:
      OutboxGapStuck: {}

  maintenance fails, and the default partition fills:
    series:
      outbox_relay_maintenance_total{instance="a",result="ok"}: 4x60
      outbox_relay_maintenance_total{instance="a",result="failed"}: 0+1x60
      outbox_relay_default_partition_rows{instance="a"}: 1x60
    firing:
      OutboxMaintenanceFailing: {}
      OutboxDefaultPartitionRows: {}

  maintenance fails on one relay only:
    series:
      outbox_relay_maintenance_total{instance="b",result="failed"}: 0+1x60

  reconciliation finds problems:
    series:
      outbox_relay_reconciled_missing{instance="a",destination="d"}: 137x60
      outbox_relay_reconciled_unexpected{instance="a",destination="d"}: 5x60
      outbox_relay_check_state{instance="a",check="reconciliation"}: 3x60
    firing:
      OutboxMessagesMissing: { destination: d }
      OutboxMessagesUnexpected: { destination: d }

  the relay that found missing messages restarts:
    series:
      outbox_relay_reconciled_missing{instance="a",destination="d"}: 137x20 0x40
      outbox_relay_check_state{instance="a",check="reconciliation"}: 3x60
    firing:
      OutboxCheckFailed: { check: reconciliation }

  the last reconciliation was 25 hours ago:
    at: 25h
    series:
      up{instance="a"}: 1x1700

  the last reconciliation was 27 hours ago:
    at: 27h
    series:
      up{instance="a"}: 1x1700
    firing:
      OutboxReconciliationOverdue: { destination: d }

  one handler keeps failing, and two report outages of different lengths:
    series:
      outbox_relay_consumer_near_exhaustion{instance="a",consumer="c"}: 4x60
      outbox_relay_consumer_unavailable_seconds{instance="a",consumer="brief"}: 300x60
      outbox_relay_consumer_unavailable_seconds{instance="a",consumer="long"}: 301x60
    firing:
      OutboxConsumerNearExhaustion: { consumer: c }
      OutboxConsumerUnavailable: { consumer: long }

  one consumer is down, and another reports rarely:
    series:
      outbox_relay_consumer_silent_seconds{instance="a",consumer="down"}: 61x60
      outbox_relay_consumer_silent_seconds{instance="a",consumer="rare"}: 60x60
    firing:
      OutboxConsumerDown: { consumer: down }

  a consumer lags, and a client does not decide:
    series:
      outbox_relay_consumer_unapplied_seconds{instance="a",consumer="c"}: 1201x60
      outbox_relay_undecided_age_seconds{instance="a",client="shop"}: 1801x60
    firing:
      OutboxConsumerLagging: { consumer: c }
      OutboxPreparedUndecided: { client: shop }

  one relay's alert sink fails, and the other's queue is full:
    series:
      outbox_relay_alert_failures_total{instance="a"}: 0x20 1x40
      outbox_relay_alerts_dropped_total{instance="b"}: 0x20 1x40
    firing:
      OutboxNotificationsLost: [{ instance: a }, { instance: b }]

  a thread is blocked:
    series:
      outbox_runtime_stalled_workers{instance="a"}: 1x60
    firing:
      OutboxRuntimeStalled: { instance: a }

  a thread is blocked briefly:
    series:
      outbox_runtime_stalled_workers{instance="a"}: 0x29 1 0x30

  the bundled broker has errors:
    series:
      outbox_broker_fetch_errors_total{instance="broker"}: 0x20 1x40
      outbox_broker_produce_errors_total{instance="broker"}: 0+1x60
      outbox_broker_refused_total{instance="broker"}: 0+1x60
      outbox_broker_failed_logins_total{instance="broker"}: 0+2x60
    firing:
      OutboxBundledBrokerReadErrors: &broker { instance: broker, job: outbox-broker }
      OutboxBundledBrokerWriteErrors: *broker
      OutboxBundledBrokerRejectsConnections: *broker
      OutboxBundledBrokerFailedLogins: *broker

  the bundled broker rejects one batch and one connection:
    series:
      outbox_broker_produce_errors_total{instance="broker"}: 0x29 1x30
      outbox_broker_refused_total{instance="broker"}: 0x29 1x30

  a consumer dead-letters one record and loses another:
    series:
      outbox_consumer_dead_total{instance="service",consumer="c"}: 0x20 1x40
      outbox_consumer_offsets_lost_total{instance="service",consumer="c"}: 0x20 1x40
    firing:
      OutboxConsumerDeadLetters: { consumer: c, job: billing }
      OutboxConsumerRecordsLost: { consumer: c, job: billing }

  all stores are dormant:
    stores: many
    series: {}

  several stores fail, and the only one that is awake loses its heartbeats:
    stores: many
    series:
      outbox_relay_store_failing{instance="a",store="t1"}: 1x60
      outbox_relay_store_failing{instance="a",store="t2"}: 1x26 stale
      outbox_relay_store_failing{instance="b",store="t2"}: _x27 1x30
      outbox_relay_beat_failures_total{instance="a"}: 0+12x60
    firing:
      OutboxStoresFailing: {}

  the heartbeats of one store fail, and a check of another:
    stores: many
    series:
      outbox_relay_beat_failures_total{instance="a"}: 0+12x60
      outbox_relay_check_state{instance="a",check="capture"}: 3x60
    firing:
      OutboxCheckFailed: { check: capture }

  a new store is migrated after three minutes:
    stores: many
    series:
      outbox_relay_store_failing{instance="a",store="t1"}: 0x26 1x2 0x30

  one of several servers is down:
    stores: many
    series:
      outbox_relay_server_outage{instance="a",server="db2"}: 1x60
      outbox_relay_server_outage{instance="b",server="db2"}: 1x60
      outbox_relay_store_failing{instance="a",store="t2"}: 1x60
      outbox_relay_store_failing{instance="b",store="t3"}: 1x60
      outbox_relay_beats_total{instance="a"}: 0+80x60
      outbox_relay_beat_failures_total{instance="a"}: 0+12x60
    firing:
      OutboxServerUnavailable: { server: db2 }

  discovery fails:
    stores: many
    series:
      outbox_relay_discovery_failing{instance="a"}: 1x60
      outbox_relay_discovery_failing{instance="b"}: 1x60
    firing:
      OutboxDiscoveryFailing: {}
