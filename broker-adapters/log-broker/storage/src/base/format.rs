//! The on-disk format of a log. The first line of the checkpoint holds its number, which applies
//! to every file in the directory.

use std::path::Path;

use crate::base::error::OpenError;

/// The first word of every checkpoint, in every format. The format number follows it.
const MAGIC: &str = "outbox-log-state ";

/// A format that this binary reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Format {
    /// Publishers are stored as seq ranges, in the checkpoint and in the WAL. Opening the log
    /// upgrades it.
    V1 = 1,
    /// Publishers are stored as the ids of their last records.
    #[default]
    V2 = 2,
}

impl Format {
    /// The format that this binary writes.
    pub const CURRENT: u32 = Self::V2 as u32;

    /// Bytes at the start of a checkpoint that are enough to read its format.
    pub const HEAD_BYTES: usize = 64;

    /// The start of a checkpoint's first line.
    pub fn title(self) -> String {
        format!("{MAGIC}{}", self as u32)
    }

    /// Returns the format that a checkpoint declares, or `None` if its first line is corrupt or
    /// names an unknown format.
    pub fn of(checkpoint: &[u8]) -> Option<Self> {
        match number(checkpoint)? {
            1 => Some(Self::V1),
            2 => Some(Self::V2),
            _ => None,
        }
    }

    /// Rejects a checkpoint of a newer format. Only the number is read, because a newer format may
    /// change everything after it.
    pub fn reject_newer(checkpoint: &[u8], dir: &Path) -> Result<(), OpenError> {
        match number(checkpoint) {
            Some(found) if found > Self::CURRENT => Err(OpenError::Newer {
                dir: dir.to_owned(),
                found,
                supported: Self::CURRENT,
            }),
            _ => Ok(()),
        }
    }
}

fn number(checkpoint: &[u8]) -> Option<u32> {
    let rest = checkpoint.strip_prefix(MAGIC.as_bytes())?;
    let word = rest.split(u8::is_ascii_whitespace).next()?;
    str::from_utf8(word).ok()?.parse().ok()
}
