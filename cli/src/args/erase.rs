//! The arguments of `outbox erase`.

use std::path::PathBuf;

use clap::{ArgGroup, Args};
use outbox_core::TopicPattern;
use uuid::Uuid;

use super::Consent;

/// Whose data to erase. A message matches if one key, header or ID does.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("subjects").required(true).multiple(true)))]
pub struct Erase {
    /// Message IDs
    #[arg(group = "subjects")]
    pub ids: Vec<Uuid>,
    /// Messages with this key; may be repeated
    #[arg(long, group = "subjects")]
    pub key: Vec<String>,
    /// Messages with this header; may be repeated
    #[arg(long, value_name = "NAME=VALUE", group = "subjects")]
    pub header: Vec<String>,
    /// File of keys, one per line; - for stdin
    #[arg(long = "keys", value_name = "FILE", group = "subjects")]
    pub keys_file: Option<PathBuf>,
    /// File of message IDs (CSV, JSON or one per line); - for stdin
    #[arg(long = "ids", value_name = "FILE", group = "subjects")]
    pub ids_file: Option<PathBuf>,
    /// With --ids: the column or JSON field that holds the IDs [default: detected]
    #[arg(
        long,
        visible_alias = "id-field",
        value_name = "NAME",
        requires = "ids_file"
    )]
    pub id_column: Option<String>,
    /// Only topics that match this pattern, such as 'orders.*'; may be repeated
    #[arg(long, value_name = "PATTERN")]
    pub topic: Vec<TopicPattern>,
    /// Also erase in this consumer's inbox (a URL as for --store); may be repeated
    #[arg(long, value_name = "URL")]
    pub inbox: Vec<String>,
    /// PostgreSQL schema of the inbox [default: the store's schema]
    #[arg(long, value_name = "NAME", requires = "inbox")]
    pub inbox_schema: Option<String>,
    #[command(flatten)]
    pub consent: Consent,
}
