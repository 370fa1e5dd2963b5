//! What an error of the server means.

use sqlx::Error;

/// The scope of an error.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// No message can be stored now.
    AllMessages(String),
    /// One of the messages cannot be stored: a check or a trigger of the table's owner, a value
    /// that the server does not take.
    OneMessage(String),
}

pub(crate) fn fault(error: &Error) -> Fault {
    let Error::Database(said) = error else {
        return Fault::AllMessages(error.to_string());
    };
    let (code, text) = (said.code().unwrap_or_default(), said.message());
    match &*code {
        // Undefined table, undefined schema.
        "42P01" | "3F000" => Fault::AllMessages(format!(
            "{text}. Hint: create the tables as described in docs/brokers/postgres.md"
        )),
        "42501" => Fault::AllMessages(format!(
            "{text}. Hint: grant select, insert on the events table, and select, insert, update on \
             the publishers table"
        )),
        // Data exceptions, constraints, and what triggers raise.
        code if ["22", "23", "P0"]
            .iter()
            .any(|class| code.starts_with(class)) =>
        {
            Fault::OneMessage(text.to_owned())
        }
        // A payload that is too large for a row.
        "54000" => Fault::OneMessage(text.to_owned()),
        _ => Fault::AllMessages(text.to_owned()),
    }
}
