//! Relays of one store whose files differ: the one that starts last wins, and logs that.

use crate::broker::Served;
use crate::harness::{Place, wait_for};

fn configure(place: &Place, addr: &str, topics: &str) {
    let file =
        format!("[[destination]]\nname = \"shop\"\ntopics = {topics}\nbroker = \"log://{addr}\"\n");
    place.write("outbox.toml", file);
}

#[test]
fn a_relay_that_changes_what_others_have_declared_says_so_and_a_person_can_ask_before() {
    const TAKEN: &str = "topics refunds removed";
    let (place, brokers) = (Place::new(), Place::new());
    let served = Served::start(&brokers, &[]);
    configure(&place, &served.addr, "[\"orders.*\", \"refunds\"]");
    let first = place.start(&["relay"]);
    wait_for("the first relay to lead", || {
        let status = place.run(&["status", "--json"]);
        let led = status.code == Some(0) && status.json()["destinations"][0]["owner"].is_string();
        led.then_some(())
    });
    let doctor = place.run(&["doctor", "--all"]).stdout;
    assert!(
        doctor.contains("configuration: the configuration matches"),
        "{doctor}"
    );

    configure(&place, &served.addr, "[\"orders.*\"]");
    let doctor = place.run(&["doctor", "--all"]).stdout;
    assert!(doctor.contains(TAKEN), "{doctor}");
    let check = place.run(&["config", "check", "--connect"]);
    let told = &check.ended_with(0).stdout;
    assert!(
        told.contains("DIFFERS FROM THE STORE") && told.contains(TAKEN),
        "{told}"
    );

    let second = place.start_logging(&["relay"], "second.log");
    let warning = wait_for("the warning", || {
        let log = std::fs::read_to_string(place.path().join("second.log")).ok()?;
        let line = log.lines().find(|line| line.contains(TAKEN))?;
        Some(line.to_owned())
    });
    assert!(warning.contains("WARN"), "{warning}");
    assert!(
        warning.contains("differs from that of the running relays"),
        "{warning}"
    );
    first.terminate().ended_with(0);
    second.terminate().ended_with(0);
}

/// Its log directory differs from the previous relay's.
#[test]
fn a_relay_that_does_not_start_takes_nothing_away() {
    let (first, second) = (Place::new(), Place::new());
    let store = format!("sqlite:{}/outbox.db", first.path().display());
    let arguments = ["relay", "--store", &store];
    let configure = |place: &Place, topics: &str| {
        let file = format!(
            "[[destination]]\nname = \"shop\"\ntopics = {topics}\nbroker = \"log:./log\"\n"
        );
        place.write("outbox.toml", file);
    };
    let shop = || {
        let status = first.run(&["status", "--json", "--store", &store]);
        (status.code == Some(0)).then(|| status.json()["destinations"][0].clone())
    };
    configure(&first, "[\"orders.*\", \"refunds\"]");
    let relay = first.start(&arguments);
    wait_for("it leads", || shop().filter(|d| d["owner"].is_string()));
    configure(&second, "[\"orders.*\"]");
    second.run(&arguments).ended_with(7);
    let patterns = shop().expect("a status")["patterns"].clone();
    assert_eq!(patterns, serde_json::json!(["orders.*", "refunds"]));
    relay.terminate().ended_with(0);
}

/// Its relay would resend everything, and so does not start. The checks report that beforehand.
#[test]
fn a_destination_with_a_new_name_is_told_before_a_relay_starts() {
    let place = Place::new();
    let configure = |name: &str| {
        let file =
            format!("[[destination]]\nname = {name:?}\ntopics = [\"*\"]\nbroker = \"log:./log\"\n");
        place.write("outbox.toml", file);
    };
    configure("billing");
    let relay = place.start(&["relay"]);
    wait_for("it leads", || {
        let status = place.run(&["status", "--json"]);
        let led = status.code == Some(0) && status.json()["destinations"][0]["owner"].is_string();
        led.then_some(())
    });
    relay.terminate().ended_with(0);
    configure("bills");
    for told in [&["doctor"][..], &["config", "check", "--connect"]] {
        let told = place.run(told).stdout;
        assert!(told.contains("the relay will not start"), "{told}");
    }
    place
        .run(&["relay"])
        .ended_with(7)
        .complained("destination rename billing bills");
}
