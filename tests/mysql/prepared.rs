//! Prepared messages, with the relay's role.

use std::time::Duration;

use outbox_core::{Message, Preparation, Prepare, PreparedStore, PutOff, Verdict};
use outbox_mysql::{MySqlStore, Role};
use outbox_tests::conformance::stage::*;
use outbox_tests::mysql::Flavor;

use crate::conformance::MySqlFixture;

on_each_server! {
    prepared_message_is_enqueued_once_and_only_when_committed,
}

async fn prepared_message_is_enqueued_once_and_only_when_committed(flavor: Flavor) {
    let f = MySqlFixture::new(flavor).await;
    f.store.create_roles().await.expect("create the roles");
    let store = MySqlStore::connect(&f.db.login(Role::Relay).await)
        .await
        .expect("connect");
    let mut session = lead_all(&f, "d").await;
    let prepare = async |client, message: &Message| {
        let prepare = Prepare {
            message: message.clone(),
            check_after: Duration::ZERO,
            undecided_max: 2,
        };
        store.prepare(client, &prepare).await.expect("prepare")
    };
    let new = || {
        Message::bytes("t", vec![0, 255])
            .key("k")
            .header("h", "ü")
            .expires_in(Duration::from_secs(900))
    };
    let (kept, dropped) = (new(), new());
    assert_eq!(prepare("a", &kept).await, Preparation::New);
    assert_eq!(prepare("a", &kept).await, Preparation::Known(None));
    assert_eq!(prepare("b", &kept).await, Preparation::Taken);
    assert_eq!(prepare("a", &dropped).await, Preparation::New);
    assert_eq!(prepare("a", &new()).await, Preparation::Full);

    let hour = Duration::from_secs(3_600);
    let asked = store.questions("a", 9, hour).await.expect("questions");
    assert_eq!(
        asked.iter().map(|q| (q.id, q.checks)).collect::<Vec<_>>(),
        [(kept.id, 1), (dropped.id, 1)]
    );
    assert_eq!(store.questions("a", 9, hour).await.expect("questions"), []);
    let put_off = PutOff {
        wait: hour,
        answer: "500".to_owned(),
        overdue: true,
    };
    store.put_off(kept.id, &put_off).await.expect("put off");
    let undecided = store.undecided().await.expect("count").remove(0);
    assert_eq!(
        (undecided.count, undecided.overdue, undecided.last_answer),
        (2, 1, Some(put_off.answer))
    );
    nothing_more(&mut *session).await;

    let (commit, roll_back) = (Verdict::Committed, Verdict::RolledBack);
    for (client, id, wanted, outcome) in [
        ("b", kept.id, commit, None),
        ("a", kept.id, commit, Some(commit)),
        ("a", kept.id, commit, Some(commit)),
        ("a", dropped.id, roll_back, Some(roll_back)),
        ("a", dropped.id, commit, Some(roll_back)),
    ] {
        assert_eq!(
            store.decide(client, id, wanted).await.expect("decide"),
            outcome
        );
    }
    assert_eq!(prepare("a", &kept).await, Preparation::Known(Some(commit)));
    let sent = read(&mut *session, 1).await.remove(0);
    assert_eq!(
        (sent.id, sent.payload, sent.headers.as_deref()),
        (kept.id, kept.payload, Some(&kept.headers))
    );
    nothing_more(&mut *session).await;
}
