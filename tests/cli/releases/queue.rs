//! The queue of the consumer `mail` on PostgreSQL and MySQL, as an `inbox:` destination fills it.

use serde_json::json;
use uuid::Uuid;

use super::attempts::call_as;
use super::rig::{Rig, Store, words};

/// Appends three messages of one key, and returns their IDs in order. They come from a store of
/// their own, so the recorded one has no further destination.
pub fn write(rig: &Rig, store: Store) -> Vec<String> {
    let (name, database) = (store.name(), rig.url(store, "owner"));
    let settings = format!(
        r#"
        store = {{ url = "sqlite:{name}-queue.db" }}

        [[destination]]
        name = "mail"
        topics = ["*"]
        broker = "inbox:mail"
        start = "beginning"
        options = {{ database = "{database}" }}
        "#
    );
    rig.place.write("queue.toml", settings);
    let ids = [(); 3].map(|()| Uuid::now_v7());
    let lines = ids.map(|id| format!("{}\n", json!({"id": id, "key": "k"})));
    rig.place.write("queue.jsonl", lines.concat());
    for command in [
        "migrate",
        "send --file queue.jsonl --topic orders --key-field key --id-field id",
        "relay --once",
    ] {
        let line = format!("{command} --config queue.toml");
        rig.place.run(&words(&line)).ended_with(0);
    }
    ids.map(|id| id.simple().to_string()).into()
}

/// A consumer applies each message once, and in order.
pub fn check(rig: &Rig, store: Store, ids: &[String]) {
    let call = |function, more: String| call_as("mail", rig, store, function, &more);
    let run = Uuid::now_v7().simple();
    let fetch = || call("fetch", format!(", '{run}', '', 1"));
    for id in ids {
        let reference = fetch().concat();
        assert!(reference.starts_with(id), "{reference:?} instead of {id}");
        let claim = call("claim", format!(", '{reference}', 0, false, 0"));
        assert!(claim[0].starts_with('a'), "{reference}: {claim:?}");
    }
    assert_eq!(fetch(), [""; 0]);
}
