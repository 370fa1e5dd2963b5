//! Writes a large append to its segment in chunks, before its frame. Unrelated appends commit
//! between the chunks.
//!
//! Bytes after a segment's end are ignored until a frame covers them. The position stays valid,
//! because only appends to other partitions may overtake.

use std::path::PathBuf;

use super::Writer;
use super::group::{Group, Joined};
use super::request::{Request, Run};
use crate::base::error::DiskError;
use crate::limits::PARTS_OF_LARGE_APPEND;
use crate::segment::write::{End, SegmentWriter};

/// Data that was written before its group's frame.
pub(super) struct Ahead {
    /// Its position.
    pub end: End,
    /// Directories in which a file was created for it.
    pub dirs: Vec<PathBuf>,
    /// Whether a file was opened.
    pub opened: bool,
}

impl Writer {
    /// Whether an append is one of those that come one at a time.
    pub(super) fn is_large(&self, buffer: &[u8]) -> bool {
        buffer.len() > self.shared.identity.large_append_bytes()
    }

    /// The append of a group that is one large append to one partition.
    pub(super) fn large_run<'g>(&self, group: &'g Group) -> Option<&'g Joined> {
        match &group.appends[..] {
            [one] if one.runs.len() == 1 && self.is_large(&one.buffer) => Some(one),
            _ => None,
        }
    }

    /// Writes the records of `group` if they are one large run. `late` is the request that could
    /// not overtake it.
    pub(super) fn write_ahead(&mut self, group: &mut Group, late: &mut Option<Request>) {
        let Some(joined) = self.large_run(group) else {
            return;
        };
        // The group's commit meets the same error, and reports it.
        let Ok(ahead) = self.place_ahead(joined) else {
            return;
        };
        let part_bytes = self.shared.identity.large_append_bytes() / PARTS_OF_LARGE_APPEND;
        for (number, part) in joined.buffer.chunks(part_bytes).enumerate() {
            let small = self.collect_beside(group, late);
            if !small.is_empty() {
                self.commit(small);
            }
            let behind = (number * part_bytes) as u64;
            if ahead.end.write(behind, part).is_err() {
                return;
            }
        }
        group.ahead = Some(ahead);
    }

    fn place_ahead(&self, joined: &Joined) -> Result<Ahead, DiskError> {
        let (run, first) = (&joined.runs[0], joined.first_offsets[0]);
        let tables = self.shared.tables();
        let mut segments = SegmentWriter::new(&*self.shared.storage, &tables);
        let end = segments.place(&run.topic, run.partition, first, run.bytes)?;
        Ok(Ahead {
            end,
            dirs: segments.dirs,
            opened: segments.opened,
        })
    }

    /// Collects the queued requests that may overtake `large`.
    fn collect_beside(&mut self, large: &Group, late: &mut Option<Request>) -> Group {
        let mut group = Group::default();
        while late.is_none()
            && let Ok(request) = self.requests.try_recv()
        {
            *late = match self.may_overtake(&request, large) {
                true => self.admit(&mut group, request),
                false => Some(request),
            };
        }
        group
    }

    fn may_overtake(&self, request: &Request, large: &Group) -> bool {
        let Request::Append(append) = request else {
            return false;
        };
        let concerns = |run: &Run| large.ends.contains_key(&(run.topic.clone(), run.partition));
        !self.is_large(&append.buffer)
            && (append.publication.is_none() || large.publishers.is_empty())
            && !append.runs.iter().any(concerns)
    }
}
