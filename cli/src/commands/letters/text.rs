//! Dead letters and redrives as text.

use outbox_operations::letters::redrive::Redriven;
use outbox_operations::letters::{Listed, Shown};
use serde_json::Value;

use crate::output::{line, table, thousands};

pub fn human_list(listed: &Listed) -> String {
    if listed.letters.is_empty() {
        return "none".to_owned();
    }
    let mut table = table([
        "ID",
        "CONSUMER",
        "MESSAGE",
        "TOPIC",
        "PARTITION",
        "OFFSET",
        "ATTEMPTS",
        "DEAD SINCE",
        "ERROR",
    ]);
    for letter in &listed.letters {
        table.add_row([
            letter.id.to_string(),
            letter.consumer.clone(),
            letter
                .message_id
                .map_or_else(|| "-".to_owned(), |id| id.to_string()),
            letter.topic.clone(),
            letter.partition.to_string(),
            letter.offset.to_string(),
            letter.attempts.to_string(),
            letter.dead_at.to_rfc3339(),
            letter.error.clone(),
        ]);
    }
    let next = listed
        .next
        .map_or_else(String::new, |id| format!("\nmore: --after {id}\n"));
    format!("{table}\n{next}")
}

pub fn human_letter(shown: &Shown) -> String {
    let letter = &shown.letter;
    let message = letter
        .message_id
        .map_or_else(|| "(none)".to_owned(), |id| id.to_string());
    let key = shown
        .key
        .as_ref()
        .map_or_else(|| "(none)".to_owned(), Value::to_string);
    let mut text = format!(
        "consumer      {}\nmessage       {message}\nrecord        {}-{} offset {}\n\
         dead since    {}\nattempts      {}\nerror         {}\nkey           {key}\n\
         content type  {}\n",
        line(&letter.consumer),
        line(&letter.topic),
        letter.partition,
        letter.offset,
        letter.dead_at.to_rfc3339(),
        letter.attempts,
        line(&letter.error),
        shown
            .content_type
            .as_deref()
            .map_or("(none)".to_owned(), line),
    );
    for (name, value) in shown.headers.as_object().into_iter().flatten() {
        text.push_str(&format!("header        {}: {value}\n", line(name)));
    }
    text.push_str(&format!("payload       {}\n", shown.payload));
    text
}

pub fn human_redriven(redriven: &Redriven) -> String {
    let mut table = table(["ID", "MESSAGE", "TOPIC", "PARTITION", "OFFSET"]);
    let or_none = |number: Option<i64>| number.map_or_else(String::new, |n| n.to_string());
    for put in &redriven.redriven {
        table.add_row([
            put.id.to_string(),
            put.message_id.to_string(),
            put.topic.clone(),
            or_none(put.partition.map(i64::from)),
            or_none(put.offset),
        ]);
    }
    let mut text = match redriven.redriven.is_empty() {
        true => String::new(),
        false => format!("{table}\n"),
    };
    for left in &redriven.left {
        text.push_str(&format!("{}\n", left.reason));
    }
    let (done, left) = (redriven.redriven.len() as u64, redriven.left.len() as u64);
    let queued = redriven.redriven.iter().filter(|put| put.queued).count() as u64;
    let moved = format!(
        "moved {} dead letters into their consumers' queues",
        thousands(queued)
    );
    text.push_str(&match (queued, done - queued) {
        (0, published) => format!("republished {} dead letters", thousands(published)),
        (_, 0) => moved,
        (_, published) => format!("{moved}; republished {}", thousands(published)),
    });
    if left > 0 {
        text.push_str(&format!(
            "; kept {} that cannot be redriven",
            thousands(left)
        ));
    }
    text
}
