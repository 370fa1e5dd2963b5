//! The lowest layer: errors, file names, checksums, and the port to the disk.

pub(crate) mod checksum;
pub(crate) mod disk;
pub(crate) mod error;
pub(crate) mod format;
pub(crate) mod interval;
pub(crate) mod layout;
pub(crate) mod storage;
