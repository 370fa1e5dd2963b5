//! The log on a disk that tests own: what it does, and what it does when things go wrong.

mod basics;
mod compacted_transactions;
mod compaction;
mod damage;
mod disk;
mod expiry;
#[expect(dead_code, reason = "the fuzz targets use the rest")]
#[path = "../../../fuzz/src/fixture.rs"]
mod fixture;
mod flush;
mod formats;
mod full_disk;
mod in_file;
mod looking;
mod lost_batches;
mod lost_frames;
mod open_files;
mod power_loss;
mod producers;
mod publishers;
mod record_bytes;
mod repair;
mod retention;
mod rig;
mod salvage;
mod topics;
mod transaction_model;
mod transaction_power_loss;
mod transactions;
mod watching;
