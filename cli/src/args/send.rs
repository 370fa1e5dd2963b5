//! The arguments of `outbox send`.

use std::path::PathBuf;

use clap::Args;

use super::{IdScope, delimiter};
use crate::input::Charset;

/// `outbox send`
#[derive(Clone, Debug, Args)]
pub struct Send {
    /// JSON lines, a JSON array of objects, or CSV with a header; - for stdin
    #[arg(long, value_name = "FILE")]
    pub file: PathBuf,
    /// Topic of every message
    #[arg(
        long,
        required_unless_present = "topic_field",
        conflicts_with = "topic_field"
    )]
    pub topic: Option<String>,
    /// Field that holds each message's topic; /a/b for a nested one
    #[arg(long, value_name = "FIELD")]
    pub topic_field: Option<String>,
    /// Prefix for the value of --topic-field
    #[arg(long, value_name = "TEXT", requires = "topic_field")]
    pub topic_prefix: Option<String>,
    /// Convert the value of --topic-field to lower case
    #[arg(long, requires = "topic_field")]
    pub topic_lowercase: bool,
    /// Field that holds each message's key; null means no key; /a/b for a nested one
    #[arg(long, value_name = "FIELD")]
    pub key_field: Option<String>,
    /// Value of --key-field that means "no key", such as NA
    #[arg(long, value_name = "VALUE", requires = "key_field")]
    pub key_none: Option<String>,
    /// Field that holds each message's ID; a value that is not a UUID gives a stable UUID
    #[arg(long, value_name = "FIELD")]
    pub id_field: Option<String>,
    /// With store, an ID from a value that is not a UUID includes the store's name [default: global]
    #[arg(long, value_name = "SCOPE", requires = "id_field")]
    pub id_scope: Option<IdScope>,
    /// The store's name, if it has one.
    #[arg(skip)]
    pub store_name: Option<String>,
    /// Check the whole input and show what would be enqueued, without writing anything
    #[arg(long)]
    pub dry_run: bool,
    /// Enqueue every record, even those that an earlier run enqueued
    #[arg(long)]
    pub restart: bool,
    /// Encoding of a file without a byte order mark, such as windows-1252 [default: UTF-8]
    #[arg(long, value_name = "NAME")]
    pub encoding: Option<Charset>,
    /// Read CSV with this delimiter: one character, or "tab" [default: detected]
    #[arg(long, value_name = "CHARACTER", value_parser = delimiter)]
    pub delimiter: Option<u8>,
    /// Read CSV whose column names are on this line, and skip the lines above [default: detected]
    #[arg(long, value_name = "LINE", value_parser = clap::value_parser!(u64).range(1..))]
    pub header_line: Option<u64>,
}
