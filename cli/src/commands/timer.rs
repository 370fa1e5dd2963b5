//! `outbox timer`: named messages that wait for their due time.

use chrono::{DateTime, SecondsFormat, Utc};
use outbox_core::{Admin, Headers, Message, StoredTimer, Timer, TimerSummary};
use outbox_operations::timers::{self, Listed};
use serde::Serialize;

use crate::args::{self, TimerSet};
use crate::exit::{Exit, Problem};
use crate::output::{Output, line, shell_word, table, thousands};
use crate::time::short;

#[derive(Serialize)]
struct Shown {
    #[serde(flatten)]
    timer: StoredTimer,
    content_type: String,
    headers: Headers,
    /// Null if it is not UTF-8.
    payload: Option<String>,
    payload_bytes: usize,
}

#[derive(Serialize)]
struct Changed<'a> {
    name: &'a str,
    action: &'static str,
}

/// Runs one of the subcommands.
pub async fn run(args: &args::Timer, admin: &dyn Admin, output: Output) -> Result<Exit, Problem> {
    let changed = |name, action, more: &str| {
        output.emit(&Changed { name, action }, |_| {
            format!("{}: {action}{more}", line(name))
        })
    };
    match args {
        args::Timer::List {
            prefix,
            after,
            limit,
        } => {
            let listed = timers::list(admin, prefix.as_deref(), after.as_deref(), *limit).await?;
            output.emit(&listed, human_list)?;
        }
        args::Timer::Show { name } => {
            let (timer, message) = timers::get(admin, name).await?;
            let shown = Shown {
                timer,
                payload: std::str::from_utf8(&message.payload)
                    .ok()
                    .map(str::to_owned),
                payload_bytes: message.payload.len(),
                content_type: message.content_type,
                headers: message.headers,
            };
            output.emit(&shown, human_shown)?;
        }
        args::Timer::Set(set) => {
            timers::set(admin, &timer(set)).await?;
            let due = match (set.at, set.delay) {
                (Some(at), _) if at <= Utc::now() => {
                    ", and due now: its time has passed".to_owned()
                }
                (Some(at), _) => format!(" for {}", stamp(at)),
                _ => String::new(),
            };
            changed(&set.name, "set", &due)?;
        }
        args::Timer::Cancel { name, .. } => {
            timers::cancel(admin, name).await?;
            changed(name, "cancelled", "")?;
        }
    }
    Ok(Exit::Ok)
}

fn timer(set: &TimerSet) -> Timer {
    let mut message =
        Message::bytes(&set.topic, set.payload.clone()).content_type("application/json");
    message.key = set.key.clone();
    message.headers = set.header.iter().cloned().collect();
    let mut timer = match (set.at, set.delay) {
        (Some(at), _) => Timer::at(&set.name, at, message),
        (_, Some(delay)) => Timer::after(&set.name, delay.0, message),
        (None, None) => {
            let zone = set.time_zone.as_deref().unwrap_or("UTC");
            Timer::cron(
                &set.name,
                set.cron.clone().unwrap_or_default(),
                zone,
                message,
            )
        }
    };
    timer.max_wait = set.max_wait.map(|span| span.0);
    timer
}

/// Returns one line about all timers.
pub(super) fn summary(all: &TimerSummary) -> String {
    let more = if all.more { "more than " } else { "" };
    let next = match all.next_in_seconds {
        Some(seconds) if seconds < 0.0 => {
            format!("; one has waited {} for a relay", short(-seconds))
        }
        Some(seconds) => format!("; the next is due in {}", short(seconds)),
        None => String::new(),
    };
    format!("timers: {more}{}{next}", thousands(all.waiting))
}

fn stamp(time: DateTime<Utc>) -> String {
    time.to_rfc3339_opts(SecondsFormat::Secs, true)
}

fn due(timer: &StoredTimer) -> String {
    match timer.cron.is_some() && timer.fire_at <= timer.since {
        true => "(a relay has yet to compute it)".to_owned(),
        false => stamp(timer.fire_at),
    }
}

fn repeats(timer: &StoredTimer) -> String {
    match (&timer.cron, &timer.time_zone) {
        (Some(cron), zone) => format!("{cron} ({})", zone.as_deref().unwrap_or("UTC")),
        (None, _) => "-".to_owned(),
    }
}

fn human_list(listed: &Listed) -> String {
    let mut text = summary(&listed.summary);
    if listed.timers.is_empty() {
        let none = if listed.summary.waiting > 0 {
            "\n\nnone matches"
        } else {
            ""
        };
        return text + none;
    }
    let mut table = table(["NAME", "DUE", "REPEATS", "TOPIC", "KEY"]);
    for timer in &listed.timers {
        let key = timer.key.as_deref().unwrap_or("-");
        table.add_row([&timer.name, &due(timer), &repeats(timer), &timer.topic, key]);
    }
    text += &format!("\n\n{table}\n");
    for timer in &listed.timers {
        if let Some(problem) = &timer.problem {
            text += &format!("{} cannot fire: {}\n", line(&timer.name), line(problem));
        }
    }
    if let Some(next) = &listed.next {
        text += &format!("\nfor more, add --after={}\n", shell_word(&line(next)));
    }
    text
}

fn human_shown(shown: &Shown) -> String {
    let timer = &shown.timer;
    let facts = [
        ("name", Some(timer.name.clone())),
        ("due", Some(due(timer))),
        ("repeats", timer.cron.as_ref().map(|_| repeats(timer))),
        ("cannot fire", timer.problem.clone()),
        ("id", timer.cron.is_none().then(|| timer.id.to_string())),
        ("topic", Some(timer.topic.clone())),
        ("key", timer.key.clone()),
        ("content type", Some(shown.content_type.clone())),
    ];
    let headers = shown.headers.iter();
    let headers = headers.map(|(name, value)| ("header", Some(format!("{name}: {value}"))));
    let facts = facts.into_iter().chain(headers);
    let text: String = facts
        .filter_map(|(name, value)| Some(format!("{name:13}{}\n", line(&value?))))
        .collect();
    match &shown.payload {
        Some(payload) => format!("{text}\n{payload}"),
        None => format!("{text}\n({} bytes that are not UTF-8)", shown.payload_bytes),
    }
}
