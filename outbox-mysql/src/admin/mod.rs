//! The operator's side: listings, status, repairs, checks, erasure and maintenance.

pub(crate) mod adopt;
pub(crate) mod audit;
mod catch_up;
pub(crate) mod census;
pub(crate) mod declare;
mod dedup;
pub(crate) mod disk;
pub(crate) mod doctor;
pub(crate) mod edit;
mod erase;
mod fleet;
pub(crate) mod import;
mod inspect;
pub(crate) mod landmarks;
pub(crate) mod ledger;
pub(crate) mod logs;
pub(crate) mod maintain;
pub(crate) mod messages;
mod open_alerts;
mod operate;
pub(crate) mod payload_limit;
pub(crate) mod protect;
pub(crate) mod request;
mod selection;
pub(crate) mod status;
mod timers;
mod unsequenced;
