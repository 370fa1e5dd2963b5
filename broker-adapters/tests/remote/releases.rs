//! Relays, consumers and brokers of release 3d6b46d work with those of today.

use std::sync::Mutex;

use outbox_broker_adapters::{ConnectError, check_served, open_log, served};

use super::answers::frame;
use super::*;

/// The Produce requests of a relay of release 3d6b46d, recorded from its binary. It probes the
/// broker and publishes seqs 1 to 6 to `orders`. That response is lost, so it repeats the batch,
/// and then ends it with an empty publication.
const RECORDED: &[u8] = include_bytes!("relay-3d6b46d.bin");

/// The start of a frame's only tagged field: a count of 1 and tag 10,000.
const PUBLICATION_TAG: [u8; 3] = [1, 0x90, 0x4e];

/// Returns the publication of a request, or the outcome of a response. It must be under 128 bytes.
fn tagged_field(frame: &[u8]) -> &[u8] {
    let tag = frame.windows(3).rposition(|bytes| bytes == PUBLICATION_TAG);
    &frame[tag.expect("the tagged field") + 4..]
}

#[tokio::test]
async fn old_relay_publishes_once_and_an_upgraded_relay_recognizes_its_batch() {
    let rig = Rig::start().await;
    let log = rig.server.log();
    let options = TopicOptions {
        partitions: 1,
        ..TopicOptions::default()
    };
    log.create_topic("orders", options).await.expect("created");
    let mut stream = TcpStream::connect(rig.server.local_addr())
        .await
        .expect("connects");
    stream.write_all(RECORDED).await.expect("sent");
    let mut outcomes = Vec::new();
    for _ in 0..4 {
        let response = timeout(PATIENCE, frame(&mut stream))
            .await
            .expect("in time");
        outcomes.push(tagged_field(&response.expect("a response")).to_vec());
    }
    assert_eq!(outcomes[0][0], 3, "the probe is rejected");
    let duplicates = [6_u32, 0, 1, 2, 3, 4, 5].map(u32::to_be_bytes).concat();
    assert_eq!(
        outcomes[1..],
        [vec![0], [vec![1], duplicates].concat(), vec![0]]
    );
    assert_eq!(log.offsets("orders", 0).expect("the topic"), (0, 6));

    let reader = source(&rig.url, "billing").await.expect("a source");
    let orders = ["orders".parse().expect("a pattern")];
    let partitions = async {
        loop {
            match reader.partitions(&orders).await.expect("partitions").pop() {
                Some(partition) => break partition,
                None => reader.changed().await,
            }
        }
    };
    let partition = timeout(PATIENCE, partitions).await.expect("assigned");
    let fetching = async {
        loop {
            match reader
                .fetch(&partition, 0, 1)
                .await
                .expect("reads")
                .records
                .first()
            {
                Some(record) => break record.id.expect("an id"),
                None => reader.changed().await,
            }
        }
    };
    let id = timeout(PATIENCE, fetching).await.expect("a record");

    let publisher = log.publishers()[0].publisher.clone();
    let (incarnation, destination) = publisher.split_once('/').expect("two parts");
    let repeated = |id| {
        let topic = "orders".into();
        let mut repeated = batch(
            2,
            vec![Pending {
                id,
                topic,
                ..message(1, "k")
            }],
        );
        repeated.fence.incarnation = incarnation.into();
        repeated.fence.destination = destination.into();
        repeated.last_seq = Some(6);
        repeated
    };
    let broker = connect(&rig.url).await.expect("a broker");
    let same = broker.publish(&repeated(id)).await.into_result();
    assert_eq!(same, Ok(vec![Outcome::Sent { duplicate: true }]));
    let other = broker.publish(&repeated(Uuid::nil())).await.into_result();
    assert_eq!(other, Err(Stopped::Forked { seq: 1 }));
}

type Requests = Arc<Mutex<Vec<Vec<u8>>>>;

/// Starts a proxy for `broker` that records requests. Like release 3d6b46d, it announces no
/// DescribeAcls, and Fetch only up to version 12.
async fn old_broker(broker: SocketAddr) -> (SocketAddr, Requests) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let (address, requests) = (
        listener.local_addr().expect("an address"),
        Requests::default(),
    );
    let recorded = requests.clone();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(forward(client, broker, recorded.clone()));
        }
    });
    (address, requests)
}

async fn forward(
    mut client: TcpStream,
    broker: SocketAddr,
    requests: Requests,
) -> std::io::Result<()> {
    let mut server = TcpStream::connect(broker).await?;
    while let Ok(request) = frame(&mut client).await {
        server.write_all(&request).await?;
        let mut response = frame(&mut server).await?;
        if request[4..6] == [0, 18] {
            // ApiVersions 0 lists key, lowest and highest version.
            for api in response[14..].as_chunks_mut::<6>().0 {
                match api[..2] {
                    [0, 1] => api[5] = 12,
                    [0, 29] => api[0] = 0x7f,
                    _ => {}
                }
            }
        }
        requests.lock().expect("not poisoned").push(request);
        client.write_all(&response).await?;
    }
    Ok(())
}

#[tokio::test]
async fn relay_and_consumer_use_the_requests_that_an_old_broker_knows() {
    let rig = Rig::start().await;
    let (address, requests) = old_broker(rig.server.local_addr()).await;
    let url = format!("log://{address}?partitions=1");
    let broker = connect(&url).await.expect("a broker");
    broker.check().await.expect("it is the bundled broker");
    for duplicate in [false, true] {
        let published = broker.publish(&batch(7, messages(5..6))).await;
        assert_eq!(
            published.into_result(),
            Ok(vec![Outcome::Sent { duplicate }])
        );
    }
    let reader = source(&url, "billing").await.expect("a source");
    assert_eq!(read(&*reader, "billing", 1).await[0].payload, "payload 5");

    let requests = requests.lock().expect("not poisoned");
    let of_api = |key: u8| {
        requests
            .iter()
            .filter(move |request| request[4..6] == [0, key])
    };
    assert!(of_api(0).all(|produce| tagged_field(produce)[0] == 1));
    let expected = [
        &[1, 0, 15][..],
        b"system-1/orders",
        &7_i64.to_be_bytes(),
        // Low water, no range and no exceptions.
        &[0; 8 + 1 + 4],
        &1_u32.to_be_bytes(),
        &5_i64.to_be_bytes(),
        &0_u32.to_be_bytes(),
    ];
    assert_eq!(
        tagged_field(of_api(0).next_back().expect("a publish")),
        expected.concat()
    );
    let fetch_versions: BTreeSet<u8> = of_api(1).map(|fetch| fetch[7]).collect();
    assert_eq!(fetch_versions, [12].into());
}

#[tokio::test]
async fn functions_that_take_a_url_work() {
    let rig = Rig::start().await;
    let directory = format!("log:{}/own", rig.dir.path().display());
    let options = served(&rig.url).expect("valid").expect("a broker");
    assert_eq!(options.address, rig.server.local_addr().to_string());
    assert!(served(&directory).expect("valid").is_none());
    for invalid in ["kafka://127.0.0.1:1", "log:x?partition=1"] {
        assert!(
            matches!(served(invalid), Err(ConnectError::Address(_))),
            "{invalid}"
        );
    }
    assert!(
        open_log(&directory)
            .await
            .expect("opens")
            .topics()
            .is_empty()
    );
    open_log(&rig.url).await.expect_err("no directory");
    check_served(&directory, PATIENCE)
        .await
        .expect("nothing to check");
    check_served(&rig.url, PATIENCE)
        .await
        .expect("the bundled broker");

    let listener = TcpListener::bind("127.0.0.1:0").await.expect("listens");
    let url = format!("log://{}", listener.local_addr().expect("an address"));
    let other = tokio::spawn(stranger(listener));
    let checked = check_served(&url, PATIENCE).await;
    assert!(
        matches!(checked, Err(ConnectError::NotOurs(_))),
        "{checked:?}"
    );
    other.await.expect("ends");
    let checked = check_served(&url, PATIENCE).await;
    assert!(
        matches!(checked, Err(ConnectError::Unknown(_))),
        "{checked:?}"
    );
}
