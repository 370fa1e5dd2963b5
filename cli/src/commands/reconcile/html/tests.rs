use chrono::{DateTime, Utc};
use outbox_reconcile::{Example, Finding, OutboxReport, Report, Slice, TopicReport, Unseen};

use super::*;

fn at(time: &str) -> DateTime<Utc> {
    format!("2026-{time}Z").parse().expect("a time")
}

/// One hour in two slices, in which every message arrived.
fn report() -> Report {
    let slice = |committed| Slice {
        committed,
        ..Slice::default()
    };
    Report {
        destination: "orders".to_owned(),
        since: at("03-01T10:00:00"),
        until: at("03-01T11:00:00"),
        settled_until: at("03-01T10:55:00"),
        outbox: OutboxReport {
            committed: 7_000,
            sent: 7_000,
            ..OutboxReport::default()
        },
        ledgers: vec![LedgerReport {
            name: "broker".to_owned(),
            arrived: 7_000,
            ..LedgerReport::default()
        }],
        notes: Vec::new(),
        slices: vec![slice(5_500), slice(1_500)],
    }
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let (_, rest) = text.split_once(start).expect(start);
    rest.split_once(end).expect(end).0
}

/// Returns the labels on one axis of one chart.
fn labels<'a>(page: &'a str, chart: &str, axis: &str) -> Vec<&'a str> {
    let chart = between(page, &format!("<figure class=\"{chart}\">"), "</figure>");
    let axis = between(chart, &format!("<g class=\"{axis}\">"), "</g>");
    let texts = axis.split_terminator("</text>");
    texts.filter_map(|text| text.rsplit('>').next()).collect()
}

fn page(report: &Report) -> String {
    page_with(report, &Unseen::default(), false)
}

fn page_with(report: &Report, unseen: &Unseen, strict: bool) -> String {
    super::page(Found {
        report,
        unseen,
        strict,
    })
}

fn verdict_of(report: &Report) -> String {
    let page = page(report);
    between(between(&page, "<section", "</section>"), "<h2>", "</h2>").to_owned()
}

#[test]
fn verdict_states_its_numbers() {
    let mut report = report();
    let ok = "OK: 0 of 7,000 committed messages missing";
    assert_eq!(verdict_of(&report), ok);
    assert!(page(&report).contains("Result: 0 missing, of 7,000 committed messages."));

    let mut unseen = Unseen::default();
    (unseen.pruned, unseen.absent_seqs) = (vec![4], 3);
    let partial = page_with(&report, &unseen, false);
    assert!(partial.contains(&format!("{ok}, 4 pruned")), "{partial}");
    assert!(page_with(&report, &unseen, true).contains("<h2>Unknown: "));

    unseen.has_dropped_partition = true;
    let dropped = page_with(&report, &unseen, false);
    assert!(dropped.contains("<h2>Unknown: "), "{dropped}");

    report.ledgers[0].unknown = 2;
    assert_eq!(
        verdict_of(&report),
        "Unknown: 0 of 7,000 committed messages missing, 2 undecided"
    );

    report.outbox.dead = 3;
    report.ledgers[0].unexpected = 5;
    assert_eq!(
        verdict_of(&report),
        "Failed: 0 of 7,000 committed messages missing, 5 unexpected, 3 dead, 2 undecided"
    );
}

#[test]
fn message_that_two_ledgers_lack_counts_once_in_the_verdict() {
    let mut report = report();
    report.slices[0].missing = 1_234;
    report.ledgers[0].missing = 1_234;
    report.ledgers.push(report.ledgers[0].clone());
    assert_eq!(
        verdict_of(&report),
        "Failed: 1,234 of 7,000 committed messages missing"
    );
    let page = page(&report);
    assert!(page.contains("<dt>missing<dd class=\"problem\">2,468"));
    assert!(page.contains("summed over 2 ledgers") && page.contains("--resend"));
}

#[test]
fn totals_are_summed_over_the_outbox_and_the_ledgers() {
    let mut report = report();
    (report.outbox.dead, report.outbox.waiting) = (1, 2);
    let ledger = &mut report.ledgers[0];
    (ledger.missing, ledger.unexpected, ledger.dead) = (4, 8, 16);
    (ledger.unknown, ledger.under_way) = (32, 64);
    let found = Found {
        report: &report,
        unseen: &Unseen::default(),
        strict: false,
    };
    let sums = found.sums().into_iter().map(|(_, sum)| sum);
    assert_eq!(Vec::from_iter(sums), [7_000, 7_000, 4, 8, 17, 32, 66]);
    assert!(
        page(&report).contains("<dt>undecided<dd class=\"problem\">32</div><div><dt>pending<dd>66")
    );
}

#[test]
fn each_chart_has_its_own_axes() {
    let mut report = report();
    (report.slices[1].missing, report.slices[1].lag_seconds) = (1, 0.7);
    let page = page(&report);
    let values = |chart| labels(&page, chart, "values");
    assert_eq!(values("committed"), ["0", "2,000", "4,000", "6,000"]);
    assert_eq!(values("missing"), ["0", "1"]);
    assert_eq!(
        values("latency"),
        ["0 s", "0.2 s", "0.4 s", "0.6 s", "0.8 s"]
    );
    assert_eq!(
        labels(&page, "missing", "times").join(" "),
        "10:00 10:10 10:20 10:30 10:40 10:50 11:00"
    );
    let bar = "<rect x=\"55.00%\" y=\"0.0\" width=\"40.00%\" height=\"130.0\">\
               <title>2026-03-01T10:30:00Z to 2026-03-01T11:00:00Z: 1</title>";
    assert!(page.contains(bar), "{page}");
    assert!(page.contains("30 min per bar"), "{page}");
}

#[test]
fn time_labels_suit_the_range() {
    let labels = |since, until| {
        let ticks = chart::time_ticks(at(since), at(until)).into_iter();
        ticks.map(|(_, label)| label).collect::<Vec<_>>().join(", ")
    };
    assert_eq!(
        labels("03-01T10:00:00.5", "03-01T10:00:02.5"),
        "10:00:01, 10:00:02"
    );
    assert_eq!(
        labels("03-01T13:10:00", "03-02T13:10:00"),
        "15:00, 18:00, 21:00, Mar 2, 03:00, 06:00, 09:00, 12:00"
    );
    assert_eq!(
        labels("03-01T10:00:00", "03-07T10:00:00"),
        "Mar 2, Mar 3, Mar 4, Mar 5, Mar 6, Mar 7"
    );
    let decades = chart::time_ticks(DateTime::UNIX_EPOCH, at("03-01T10:00:00"));
    assert_eq!((decades.len(), &*decades[0].1), (8, "1970-01-01"));
}

#[test]
fn empty_series_are_not_drawn() {
    let mut report = report();
    assert_eq!(page(&report).matches("<figure").count(), 1);
    report.slices = vec![Slice::default(); 2];
    let page = page(&report);
    assert!(!page.contains("<svg") && page.contains("No messages were committed"));
}

#[test]
fn names_stay_text() {
    let name = "<script>\"&\u{1b}".to_owned();
    let mut report = report();
    report.destination = name.clone();
    report.notes = vec![name.clone()];
    report.ledgers[0] = LedgerReport {
        name: name.clone(),
        unknown: 1,
        topics: vec![TopicReport {
            topic: name.clone(),
            missing: 1,
        }],
        examples: vec![Example {
            finding: Finding::Missing,
            id: uuid::Uuid::nil(),
            seq: None,
            topic: Some(name),
            at: None,
        }],
        ..LedgerReport::default()
    };
    let page = page(&report);
    assert!(!page.contains("<script") && !page.contains('\u{1b}'));
    assert_eq!(page.matches("&lt;script&gt;&quot;&amp;").count(), 7);
}
