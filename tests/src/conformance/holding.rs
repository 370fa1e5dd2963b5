//! Repairs of retrying messages, which the relay continues to try meanwhile.

use outbox_core::{
    DeliveryState, Edit, Exception, ExceptionFilter, PageLimit, Pending, RequestAction, Selection,
    Seq, Session, Settlement, WAITING_FOR_TARGET,
};

use super::Fixture;
use super::stage::*;

fn held(message: &Pending, error: Option<&str>) -> Exception {
    Exception {
        attempts: 0,
        last_error: error.map(str::to_owned),
        ..row(message, DeliveryState::Retrying)
    }
}

/// `count` messages that were rejected without using an attempt.
async fn rejected(f: &dyn Fixture, count: usize) -> (Box<dyn Session>, Vec<Pending>) {
    let mut session = lead_all(f, "d").await;
    f.enqueue(messages("t", count)).await.expect("enqueue");
    let all = read(&mut *session, count).await;
    let rows = all.iter().map(|m| held(m, Some("HTTP 400"))).collect();
    settle_rows(&mut *session, &all, rows).await;
    (session, all)
}

/// Returns the seqs of each resend that the leader reads.
async fn resends(session: &mut dyn Session) -> Vec<Vec<Seq>> {
    let requests = session.requests().await.expect("requests").into_iter();
    let resends = requests.filter(|request| request.action == RequestAction::Resend);
    let seqs = resends.map(|request| request.messages.iter().map(|m| m.seq).collect());
    seqs.collect()
}

async fn deliver(session: &mut dyn Session, message: &Pending) {
    let settlement = Settlement {
        remove: vec![message.seq],
        ..Settlement::default()
    };
    session.settle(&settlement).await.expect("settle");
}

/// Its resend must not send it a second time.
pub async fn a_retrying_message_is_sent_once_as_it_was_edited(f: &dyn Fixture) {
    let (mut session, all) = rejected(f, 1).await;
    let edit = Edit {
        seq: all[0].seq,
        payload: "fixed".into(),
        headers: Default::default(),
    };
    assert_eq!(f.admin().edit("d", &[edit]).await.expect("edit"), 1);
    assert_eq!(resends(&mut *session).await, [[all[0].seq]]);
    let due = session.due(now(), PageLimit::default()).await.expect("due");
    assert_eq!(payloads(due.messages.iter().map(|m| &m.message)), ["fixed"]);
    deliver(&mut *session, &all[0]).await;
    assert_eq!(resends(&mut *session).await, [Vec::<Seq>::new()]);
}

/// Also after a discard has rewritten the request.
pub async fn a_retry_skips_what_was_sent_or_discarded_meanwhile(f: &dyn Fixture) {
    let (mut session, all) = rejected(f, 4).await;
    let (admin, seqs) = (f.admin(), Vec::from_iter(all.iter().map(|m| m.seq)));
    admin.retry("d", &seqs, None).await.expect("retry");
    admin.retry("d", &seqs, None).await.expect("retry");
    assert_eq!(resends(&mut *session).await, [&seqs[..]]);
    let last = Selection::Seqs(vec![seqs[3]]);
    let discard = admin.request("d", RequestAction::Discard, &last).await;
    assert_eq!(discard.expect("discard"), 1);
    deliver(&mut *session, &all[0]).await;
    let discarded = vec![row(&all[1], DeliveryState::Discarded)];
    settle_rows(&mut *session, &all, discarded).await;
    assert_eq!(resends(&mut *session).await, [[seqs[2]]]);
}

/// Messages that wait at the cursor have no record to name.
pub async fn a_retry_without_messages_reaches_the_leader(f: &dyn Fixture) {
    let mut session = lead_all(f, "d").await;
    let before = lease_row(&*f.store(), "d").await.control_version;
    f.admin().retry("d", &[], None).await.expect("retry");
    assert!(lease_row(&*f.store(), "d").await.control_version > before);
    assert_eq!(resends(&mut *session).await, [Vec::<Seq>::new()]);
    let applied = Settlement {
        requests: vec![session.requests().await.expect("requests")[0].id],
        ..Settlement::default()
    };
    session.settle(&applied).await.expect("settle");
    assert!(resends(&mut *session).await.is_empty());
    let unknown = f.admin().retry("other", &[], None).await;
    assert!(unknown.expect_err("unknown").to_string().contains("other"));
}

/// A new leader does not know the errors, and its deferrals must not erase them.
pub async fn a_message_that_only_waits_keeps_its_last_error(f: &dyn Fixture) {
    let (mut session, all) = rejected(f, 3).await;
    let waiting = Some(WAITING_FOR_TARGET);
    let errors = [waiting, Some("HTTP 422"), None];
    let rows = all.iter().zip(errors).map(|(m, e)| held(m, e)).collect();
    settle_rows(&mut *session, &all, rows).await;
    settle_rows(&mut *session, &all, vec![held(&all[2], waiting)]).await;
    let page = f.admin().exceptions(&ExceptionFilter::default()).await;
    let rows = page.expect("records").rows;
    let stored = rows
        .iter()
        .map(|r| (r.last_error.as_deref(), r.is_untried()));
    let expected = [
        (Some("HTTP 400"), false),
        (Some("HTTP 422"), false),
        (waiting, true),
    ];
    assert_eq!(Vec::from_iter(stored), expected);
}
