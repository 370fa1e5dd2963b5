//! Runs the commands of `docs/quickstart/mysql.md`.

use outbox_tests::mysql::{Flavor, TestDb};

use super::shell;
use crate::harness::{Place, Ran, wait_for};

const PAGE: &str = include_str!("../../../docs/quickstart/mysql.md");

#[tokio::test]
async fn quickstart_delivers_a_message() {
    let (place, database) = (Place::new(), TestDb::new(Flavor::MYSQL).await);
    let blocks = PAGE.split("```sh\n").skip(1);
    let blocks: Vec<_> = blocks.filter_map(|rest| rest.split("```").next()).collect();
    let [logins, init, relay, enqueue, tail] = blocks[..] else {
        panic!("the page has other steps: {blocks:#?}");
    };
    let url = database.url();
    let admin = format!("{}/shop", url.rsplit_once('/').expect("a database").0);
    let step = |script: &str| {
        let mut step = shell(&place, &database, script);
        step.env("ADMIN_URL", &admin);
        step.envs([("APP_PASSWORD", "for-app"), ("RELAY_PASSWORD", "for-relay")]);
        step
    };
    let run = |script: &str| {
        let ran = Ran::from(step(script).output().expect("bash runs"));
        ran.ended_with(0).stdout.clone()
    };
    run(logins);
    run(init);
    let relay = place.start_command(step(&format!("exec {relay}")));
    run(enqueue);
    wait_for("the message", || {
        // The command fails until the relay has created the topic.
        let shown = Ran::from(step(tail).output().expect("bash runs"));
        shown.stdout.contains("\"id\": 42").then_some(())
    });
    run(tail);
    relay.terminate().ended_with(0);
}
