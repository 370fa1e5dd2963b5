//! Members that share the partitions of a served log.

use super::*;

#[tokio::test]
async fn an_offset_that_was_committed_is_where_the_next_member_goes_on() {
    let rig = Rig::start().await;
    let broker = connect(&rig.url).await.expect("a broker");
    broker
        .publish(&batch(1, messages(1..41)))
        .await
        .into_result()
        .expect("published");
    let first = source(&rig.url, "billing").await.expect("a source");
    let records = read(&*first, "billing", 40).await;
    let mut next = std::collections::BTreeMap::new();
    for record in &records {
        next.insert(record.partition.clone(), record.offset + 1);
    }
    let next: Vec<_> = next.into_iter().collect();
    first.commit("billing", &next).await.expect("committed");
    first.close().await;
    broker
        .publish(&batch(1, messages(41..51)))
        .await
        .into_result()
        .expect("published");
    let second = source(&rig.url, "billing").await.expect("a source");
    let rest = payloads(&read(&*second, "billing", 10).await);
    let expected = (41..51).map(|seq| format!("payload {seq}"));
    assert_eq!(rest, expected.collect());
}

#[tokio::test]
async fn two_members_share_the_partitions_and_one_that_leaves_gives_its_own_to_the_other() {
    let rig = Rig::start().await;
    let broker = connect(&rig.url).await.expect("a broker");
    broker
        .publish(&batch(1, messages(1..41)))
        .await
        .into_result()
        .expect("published");
    let first = source(&rig.url, "billing").await.expect("a source");
    let second = source(&rig.url, "billing").await.expect("a source");
    let [one, two] = shared(&*first, &*second).await;
    assert_eq!((one.len(), two.len()), (2, 2));
    // A member does not commit another member's partitions.
    let foreign: Vec<_> = two.iter().map(|of| (of.clone(), 3)).collect();
    first
        .commit("billing", &foreign)
        .await
        .expect("nothing to do");
    for of in &two {
        assert_eq!(second.committed("billing", of).await.expect("an offset"), 0);
    }
    second.close().await;
    let alone = async {
        while of(&*first).await.len() < 4 {
            first.changed().await;
        }
    };
    timeout(PATIENCE, alone)
        .await
        .expect("the other one's partitions come over");
}

/// With a new member id, the group would wait for the old one to time out.
#[tokio::test]
async fn a_member_that_a_rebalance_has_overtaken_keeps_its_name() {
    let rig = Rig::start().await;
    let broker = connect(&rig.url).await.expect("a broker");
    broker.publish(&batch(1, messages(1..10))).await;
    let direct = rig.server.local_addr();
    let (slow, go_on) = with_late_shares(direct).await;
    let join = JoinOptions {
        group: "billing".to_owned(),
        instance: None,
        topics: vec!["orders.placed".into()],
        session_timeout: Duration::from_secs(10),
        rebalance_timeout: Duration::from_secs(10),
    };
    let (first, second) = [slow, direct]
        .map(|addr| Client::new(ClientOptions::new(addr.to_string())))
        .into();
    let (mut known, mut none) = (None, None);
    let overtaken = first.join(&join, &mut known);
    let overtakes = async {
        until_group_is(direct, "CompletingRebalance").await;
        let waits_for_the_first = second.join(&join, &mut none);
        tokio::select! {
            _ = waits_for_the_first => panic!("it has not waited"),
            () = until_group_is(direct, "PreparingRebalance") => go_on.notify_one(),
        }
    };
    let (overtaken, ()) = tokio::join!(overtaken, overtakes);
    let error = overtaken.expect_err("the group has moved on");
    assert!(error.is_rebalance(), "{error}");
    assert!(known.is_some());
}

async fn until_group_is(broker: SocketAddr, state: &str) {
    let options = ClientOptions::new(broker.to_string());
    let mut admin = Admin::connect(&options).await.expect("connected");
    let looking = async {
        // Before its first member has come there is none to be described.
        while !admin
            .describe_group("billing")
            .await
            .is_ok_and(|group| group.state == state)
        {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, looking).await.expect(state);
}

/// A proxy that holds back a client's request for its assignment until it is notified.
async fn with_late_shares(broker: SocketAddr) -> (SocketAddr, Arc<Notify>) {
    const SYNC_GROUP: [u8; 2] = [0, 14];
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let addr = listener.local_addr().expect("an address");
    let go_on = Arc::new(Notify::new());
    let told = go_on.clone();
    tokio::spawn(async move {
        let (client, _) = listener.accept().await?;
        let (mut from_client, mut to_client) = client.into_split();
        let (mut from_broker, mut to_broker) = TcpStream::connect(broker).await?.into_split();
        tokio::spawn(async move { tokio::io::copy(&mut from_broker, &mut to_client).await });
        loop {
            let length = from_client.read_u32().await?;
            let mut request = vec![0; length as usize];
            from_client.read_exact(&mut request).await?;
            if request.starts_with(&SYNC_GROUP) {
                told.notified().await;
            }
            to_broker.write_u32(length).await?;
            to_broker.write_all(&request).await?;
        }
        #[allow(unreachable_code, reason = "it says what the loop ends with")]
        std::io::Result::Ok(())
    });
    (addr, go_on)
}

#[tokio::test]
async fn a_group_that_wants_a_topic_and_never_committed_is_behind_in_all_of_it() {
    let rig = Rig::start().await;
    let broker = connect(&rig.url).await.expect("a broker");
    let sent = broker
        .publish(&batch(1, messages(1..41)))
        .await
        .into_result();
    sent.expect("published");
    let source = source(&rig.url, "billing").await.expect("a source");
    assert_eq!(of(&*source).await.len(), 4);
    let options = ClientOptions::new(rig.server.local_addr().to_string());
    let mut admin = Admin::connect(&options).await.expect("connected");
    let behind = Backlog {
        group: "billing".to_owned(),
        lag: 40,
    };
    let backlog = admin.backlog("orders.placed").await;
    assert_eq!(backlog.expect("told"), [behind]);
}
