//! Isolation: one client's resource use does not block others.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join_all, select_all};
use outbox_broker::limits::{
    CLOSE_LOOK, CONNECTIONS_LEAST, CONTROL_BYTES_MAX, FETCH_BYTES_OF_ONE_MAX, FETCH_FILES_MAX,
    FETCH_FILES_SHARES, NEWCOMER_PACE, OPENED_REQUEST_BYTES_MAX, PIPELINE_PARTITIONS_OF_ONE_MAX,
    PRODUCE_PARTITIONS_MAX, RECEIVE_BYTES_OF_ONE_MAX, RECEIVE_SHARES, RECEIVE_TIME_MAX,
    REQUEST_BYTES_MAX, REQUEST_BYTES_MIN, WAITING_PARTITIONS_MAX, WAITING_PARTITIONS_SHARES,
};
use outbox_log_broker::limits::OPENED_BATCH_BYTES_MAX;
use outbox_log_broker::{Cleanup, OffsetCommit, TopicOptions};
use proto_kafka::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use proto_kafka::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use proto_kafka::messages::{
    ApiVersionsRequest, DeleteRecordsRequest, FetchRequest, IncrementalAlterConfigsRequest,
};
use proto_kafka::protocol::{Request, StrBytes};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Barrier, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::rig::{
    Client, Rig, TIMEOUT, TOPIC, altered, batch, empty_produce, fetch_request, frame, only_fetched,
    produce_request, topic_name,
};
use crate::security::rig::{authenticate, guarded, handshake, logged_in};

/// The start of a Produce request that declares `bytes` bytes.
fn announcing(bytes: usize) -> Vec<u8> {
    let mut begun = (bytes as i32).to_be_bytes().to_vec();
    begun.extend([0, 0, 0, 9, 0, 0, 0, 1]);
    begun
}

#[tokio::test]
async fn silent_connections_never_lock_out_clients() {
    const MAX: usize = 64;
    let rig = Rig::start_with(|options| options.connections_max = MAX).await;
    let mut honest = rig.connect().await;
    honest.call(3, &ApiVersionsRequest::default()).await;
    let mut silent = Vec::new();
    for _ in 0..4 * MAX {
        silent.push(rig.connect().await);
    }
    let mut new = rig.connect().await;
    new.call(3, &ApiVersionsRequest::default()).await;
    honest.call(3, &ApiVersionsRequest::default()).await;
    silent[0].expect_closed().await;
}

#[tokio::test(start_paused = true)]
async fn a_request_must_be_whole_in_time_however_often_a_byte_of_it_comes() {
    let rig = Rig::with_topic(1).await;
    let mut slow = rig.connect().await;
    slow.send_raw(&announcing(1 << 20)).await;
    let began = Instant::now();
    let closed = async {
        let (mut read, mut write) = slow.stream.split();
        let mut rest = Vec::new();
        let drip = async {
            while write.write_all(&[0]).await.is_ok() {
                sleep(Duration::from_secs(20)).await;
            }
        };
        tokio::select! {
            _ = read.read_to_end(&mut rest) => {}
            () = drip => {}
        }
    };
    closed.await;
    let took = began.elapsed();
    assert!(took < 2 * RECEIVE_TIME_MAX, "closed after {took:?}");
}

#[tokio::test]
async fn an_incomplete_large_request_blocks_no_other_user() {
    let rig = guarded(|_| {}).await;
    rig.create_topic(TOPIC, 1).await;
    let mut slow = Vec::new();
    for _ in 0..=RECEIVE_SHARES {
        let mut client = logged_in(&rig, "shop").await;
        client.send_raw(&announcing(REQUEST_BYTES_MAX)).await;
        slow.push(client);
    }
    let mut other = logged_in(&rig, "mail").await;
    let large = "x".repeat(1_000_000);
    assert_eq!(other.produce(0, batch(&[&large])).await.error_code, 0);
}

#[tokio::test]
async fn few_requests_of_one_user_that_are_too_large_are_read_through_at_a_time() {
    let rig = guarded(|options| options.request_bytes_max = REQUEST_BYTES_MIN).await;
    let large = produce_request(-1, &[(0, batch(&[&"x".repeat(REQUEST_BYTES_MIN)]))]);
    let mut slow = Vec::new();
    for _ in 0..RECEIVE_BYTES_OF_ONE_MAX / CONTROL_BYTES_MAX {
        let mut client = logged_in(&rig, "shop").await;
        client.send_raw(&announcing(2 * REQUEST_BYTES_MIN)).await;
        slow.push(client);
    }
    let mut late = logged_in(&rig, "shop").await;
    let mut answered = pin!(late.call(9, &large));
    let other = async {
        let mut mail = logged_in(&rig, "mail").await;
        for _ in 0..10 {
            mail.call(9, &large).await;
        }
    };
    tokio::select! {
        _ = &mut answered => panic!("there was no room for it"),
        () = other => drop(slow),
    }
    answered.await;
}

#[tokio::test]
async fn a_producer_over_its_partition_budget_waits_only_for_its_own_responses() {
    let rig = Rig::with_topic(1).await;
    let mut wide = empty_produce(PRODUCE_PARTITIONS_MAX);
    // So that each waits for the disk.
    wide.topic_data[0].partition_data[0].records = Some(batch(&["a"]));
    let ahead = PIPELINE_PARTITIONS_OF_ONE_MAX / PRODUCE_PARTITIONS_MAX + 1;
    let requests = frame(9, 1, &wide).repeat(ahead);
    let write = async || {
        let mut client = rig.connect().await;
        let (mut read, mut write) = client.stream.split();
        let answers = async {
            for _ in 0..ahead {
                let mut answer = vec![0; read.read_i32().await.expect("an answer") as usize];
                read.read_exact(&mut answer).await.expect("all of it");
            }
        };
        let (sent, ()) = tokio::join!(write.write_all(&requests), answers);
        sent.expect("sent");
    };
    let all = timeout(3 * TIMEOUT, join_all((0..ahead).map(|_| write()))).await;
    all.expect("nobody waits for himself");
    let stored = rig.connect().await.fetch(0, 0).await.high_watermark;
    assert_eq!(stored as usize, ahead * ahead);
}

#[tokio::test]
async fn a_half_closed_client_is_served_after_waiting_for_admission() {
    let rig = Rig::with_topic(1).await;
    let mut others = Vec::new();
    // Enough connections that the last client is still queued at the first disconnect check.
    for _ in 0..CLOSE_LOOK.as_millis() / NEWCOMER_PACE.as_millis() {
        others.push(rig.connect().await);
    }
    for other in &mut others {
        other.send_raw(&[0]).await;
    }
    let mut brief = rig.connect().await;
    let id = brief.send(3, &ApiVersionsRequest::default()).await;
    brief.stream.shutdown().await.expect("closed");
    brief.receive::<ApiVersionsRequest>(3, id).await;
}

#[tokio::test]
async fn password_guessing_does_not_block_logins_from_other_addresses() {
    const GUESSES: usize = 400;
    let rig = guarded(|_| {}).await;
    let addr = rig.broker.local_addr();
    let (told, mut guesses) = (watch::Sender::new(0), JoinSet::new());
    let ready = Arc::new(Barrier::new(GUESSES + 1));
    for n in 0..GUESSES {
        let (told, ready) = (told.clone(), ready.clone());
        guesses.spawn(async move {
            let mut stranger = Client::connect_from([127, 0, 0, 2], addr).await;
            handshake(&mut stranger, "PLAIN").await;
            ready.wait().await;
            let guess = format!("\0user-{n}\0guess");
            authenticate(&mut stranger, guess.as_bytes()).await;
            told.send_modify(|told| *told += 1);
        });
    }
    ready.wait().await;
    let mut answers = told.subscribe();
    let first = answers.wait_for(|told| *told > 0).await;
    drop(first.expect("the broker is at it"));
    logged_in(&rig, "shop").await;
    let told = *told.borrow();
    assert!(told < GUESSES / 2, "{told} guesses were answered first");
}

#[tokio::test]
async fn min_bytes_above_the_response_limit_returns_a_full_response_immediately() {
    let rig = Rig::with_topic(1).await;
    let mut client = rig.connect().await;
    let value = "x".repeat(1 << 20);
    for _ in 0..6 {
        client.produce(0, batch(&[&value])).await;
    }
    let mut request = fetch_request(&[(0, 0)]);
    request.topics[0].partitions[0].partition_max_bytes = i32::MAX;
    (request.max_wait_ms, request.min_bytes) = (60_000, i32::MAX);
    let fetched = only_fetched(client.call(12, &request).await);
    assert!(
        fetched
            .records
            .is_some_and(|records| records.len() > 3 << 20)
    );
}

#[tokio::test]
async fn stalled_consumers_get_only_their_share_of_large_batches() {
    const BATCH: usize = 6 << 20;
    let in_files = FETCH_FILES_MAX / FETCH_FILES_SHARES;
    let rig = Rig::start().await;
    let options = TopicOptions {
        max_message_bytes: 2 * BATCH as u32,
        partitions: 1,
        ..TopicOptions::default()
    };
    let created = rig.broker.log().create_topic(TOPIC, options).await;
    created.expect("created");
    let value = "x".repeat(BATCH);
    let stored = rig.connect().await.produce(0, batch(&[&value])).await;
    assert_eq!(stored.error_code, 0);
    let mut request = fetch_request(&[(0, 0)]);
    request.max_bytes = 1;
    let (mut readers, mut full) = (Vec::new(), 0);
    for _ in 0..in_files + 8 {
        let mut reader = rig.connect().await;
        reader.send(12, &request).await;
        let length = reader.stream.read_i32().await.expect("an answer");
        full += usize::from(length as usize > BATCH);
        readers.push(reader);
    }
    let share = in_files + FETCH_BYTES_OF_ONE_MAX / BATCH;
    assert!((1..=share).contains(&full), "{full} of {share}");
    // Other tenants can still fetch. So can this one, once its unread responses are gone.
    let mut other = Client::connect_from([127, 0, 0, 2], rig.broker.local_addr()).await;
    assert!(
        other
            .fetch(0, 0)
            .await
            .records
            .is_some_and(|r| !r.is_empty())
    );
    drop(readers);
    let mut again = rig.connect().await;
    while again.fetch(0, 0).await.records.is_none_or(|r| r.is_empty()) {}
}

/// A Fetch that waits for a minute, for more than there will be.
fn patient(partitions: i32) -> FetchRequest {
    let wanted: Vec<_> = (0..partitions).map(|n| (n, 0)).collect();
    let mut request = fetch_request(&wanted);
    (request.max_wait_ms, request.min_bytes) = (60_000, i32::MAX);
    request
}

#[tokio::test]
async fn waiting_fetches_share_a_partition_budget() {
    const PARTITIONS: u32 = 10_000;
    let rig = Rig::with_topic(PARTITIONS).await;
    let request = patient(PARTITIONS as i32);
    let fit = WAITING_PARTITIONS_MAX / WAITING_PARTITIONS_SHARES / PARTITIONS as usize;
    let mut waiting = Vec::new();
    for _ in 0..fit + 1 {
        let mut client = rig.connect().await;
        client.send(12, &request).await;
        waiting.push(client);
    }
    // One of them exceeded the watch budget.
    let answered = waiting
        .iter()
        .map(|client| Box::pin(client.stream.readable()));
    let (_, which, others) = select_all(answered).await;
    drop(others);
    let answer = waiting[which].receive::<FetchRequest>(12, 1).await;
    assert_eq!(answer.responses[0].partitions.len(), PARTITIONS as usize);
}

#[tokio::test]
async fn a_disconnect_cancels_a_waiting_fetch() {
    let rig = Rig::start_with(|options| options.connections_max = CONNECTIONS_LEAST).await;
    rig.create_topic(TOPIC, 1).await;
    let mut gone = Vec::new();
    for n in 0..CONNECTIONS_LEAST {
        let mut client = rig.connect().await;
        client.send(12, &patient(1)).await;
        if n % 2 == 0 {
            // Unread data on the socket must not hide the disconnect.
            client.send_raw(&[0]).await;
        }
        gone.push(client);
    }
    drop(gone);
    let began = Instant::now();
    loop {
        let mut stream = rig.connect().await.stream;
        let request = frame(3, 1, &ApiVersionsRequest::default());
        if stream.write_all(&request).await.is_ok() && stream.read_i32().await.is_ok() {
            break;
        }
        assert!(began.elapsed() < Duration::from_secs(20), "nobody gets in");
    }
}

/// Marks an uncompressed batch as zstd-compressed.
fn no_zstd(batch: &Bytes) -> Bytes {
    altered(batch, 21, &[0, 4])
}

#[tokio::test]
async fn what_one_request_may_open_to_is_bounded_where_records_need_keys() {
    const PARTITIONS: usize = 32;
    let rig = Rig::start().await;
    let options = TopicOptions {
        partitions: PARTITIONS as u32,
        cleanup: Cleanup::Compact,
        ..TopicOptions::default()
    };
    let created = rig.broker.log().create_topic(TOPIC, options).await;
    created.expect("a topic");
    let bad = no_zstd(&batch(&["x"]));
    let parts: Vec<(i32, Bytes)> = (0..PARTITIONS as i32).map(|n| (n, bad.clone())).collect();
    let mut client: Client = rig.connect().await;
    let answer = client.call(9, &produce_request(-1, &parts)).await;
    let answered = &answer.responses[0].partition_responses;
    let errors: Vec<i16> = answered.iter().map(|p| p.error_code).collect();
    // First invalid, then too large, because each invalid batch is charged the maximum size.
    let invalid = OPENED_REQUEST_BYTES_MAX.div_ceil(OPENED_BATCH_BYTES_MAX);
    assert_eq!(
        errors,
        [vec![87; invalid], vec![10; PARTITIONS - invalid]].concat()
    );
}

/// Starts `other` when the first of `many` completes, and expects it to finish before half of them
/// do.
async fn goes_between<T: 'static>(mut many: JoinSet<T>, other: impl Future<Output = ()>) {
    let count = many.len();
    let first = many.join_next().await;
    first.expect("some").expect("answered");
    other.await;
    let before = std::iter::from_fn(|| many.try_join_next()).count();
    assert!(before < count / 2, "it waited for {before} of {count}");
}

/// Each request on its own connection.
fn all_at_once<R: Request + Send + Sync + 'static>(
    version: i16,
    ready: Vec<(Client, R)>,
) -> JoinSet<()> {
    let calls = ready.into_iter();
    calls
        .map(|(mut client, request)| async move { drop(client.call(version, &request).await) })
        .collect()
}

#[tokio::test]
async fn records_get_through_between_the_steps_of_one_transaction() {
    let rig = Rig::with_topic(1).await;
    let mut honest = rig.connect().await;
    let log = rig.broker.log();
    let begun = log.init_producer(Some("tx"), 60_000, None).await;
    let producer = begun.expect("an id");
    let added = log.transaction_add_group("tx", producer, "g").await;
    added.expect("a group");
    let offset = OffsetCommit::new(TOPIC.into(), 0, 1);
    let mut steps = JoinSet::new();
    for _ in 0..64 {
        let (log, next) = (log.clone(), [offset.clone()]);
        steps.spawn(async move {
            let noted = log.transaction_commit_offsets("tx", producer, "g", &next);
            noted.await.expect("noted");
        });
    }
    goes_between(steps, async {
        assert_eq!(honest.produce(0, batch(&["y"])).await.error_code, 0);
    })
    .await;
}

#[tokio::test]
async fn records_get_through_between_deletions_on_many_connections() {
    const MANY: i32 = 64;
    let rig = Rig::with_topic(MANY as u32).await;
    let mut honest = rig.connect().await;
    let mut ready = Vec::new();
    for partition in 0..MANY {
        assert_eq!(honest.produce(partition, batch(&["x"])).await.error_code, 0);
        let partition = DeleteRecordsPartition::default()
            .with_partition_index(partition)
            .with_offset(1);
        let topic = DeleteRecordsTopic::default()
            .with_name(topic_name(TOPIC))
            .with_partitions(vec![partition]);
        let request = DeleteRecordsRequest::default().with_topics(vec![topic]);
        ready.push((rig.connect().await, request));
    }
    let deletions = all_at_once(2, ready);
    goes_between(deletions, async {
        assert_eq!(honest.produce(0, batch(&["y"])).await.error_code, 0);
    })
    .await;
}

/// A request that sets a topic's `retention.ms`.
fn alteration(topic: &str, retention_ms: usize) -> IncrementalAlterConfigsRequest {
    let text = |text: &str| StrBytes::from_string(text.to_owned());
    let config = AlterableConfig::default()
        .with_name(text("retention.ms"))
        .with_value(Some(text(&retention_ms.to_string())));
    let resource = AlterConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(text(topic))
        .with_configs(vec![config]);
    IncrementalAlterConfigsRequest::default().with_resources(vec![resource])
}

#[tokio::test]
async fn alterations_on_many_connections_do_not_starve_another_client() {
    const MANY: usize = 64;
    let rig = Rig::with_topic(1).await;
    rig.create_topic("refunds", 1).await;
    let mut ready = Vec::new();
    for n in 0..MANY {
        ready.push((rig.connect().await, alteration(TOPIC, 60_000 + n)));
    }
    let mut other = Client::connect_from([127, 0, 0, 2], rig.broker.local_addr()).await;
    goes_between(all_at_once(1, ready), async {
        let answer = other.call(1, &alteration("refunds", 60_000)).await;
        assert_eq!(answer.responses[0].error_code, 0);
    })
    .await;
}
