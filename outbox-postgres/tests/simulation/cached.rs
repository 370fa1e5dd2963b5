//! The message table behind a cache, which other sessions fill at other positions and times.

use std::collections::HashMap;

use outbox_core::{PageLimit, Seq, StoreError};

use super::faults::Fault;
use super::table::World;
use crate::error::corrupt;
use crate::paging::reading::{LateQuery, LateResult, MessageTable, RangeQuery, RangeResult};
use crate::sharing::{Cache, Fetched, Lacking, Reader, Row, Tick};

/// The cache, as the simulated session sees it.
#[derive(Debug)]
pub(super) struct Shared {
    cache: Cache,
    pub(super) reader: Reader,
    /// The sequence's value when each snapshot was last taken.
    taken_at: HashMap<String, Seq>,
    /// Pages that needed no statement.
    pub(super) hits: u64,
}

impl Shared {
    pub(super) fn new() -> Self {
        Self {
            cache: Cache::default(),
            reader: Reader::new(),
            taken_at: HashMap::new(),
            hits: 0,
        }
    }

    /// Another session reads near `position`, and looks up seqs below it.
    pub(super) async fn another_reads(&mut self, world: &mut World, position: Seq) {
        let bound = world.server.last_value();
        let distance = world.random.pick(&[0, 0, 0, -30, 3, 30]);
        let after = (position + distance).clamp(0, bound);
        let depth = world.random.pick(&[0, 10, 300]);
        let asked = Lacking {
            after,
            bound,
            look_up: ((after - depth).max(0) + 1..=after).collect(),
        };
        let limit = PageLimit {
            rows: world.random.pick(&[5, 400, 8_192]),
            ..PageLimit::default()
        };
        let with_payloads = !world.random.one_in(5);
        self.fetch(world, &asked, limit, with_payloads).await;
        world.others_run();
    }

    async fn fetch(&mut self, world: &mut World, asked: &Lacking, limit: PageLimit, ours: bool) {
        let (began, mut taken) = (Tick::now(), world.server.last_value());
        let reach = asked.bound + world.random.pick(&[0, 2, 256]);
        let wanted = RangeQuery {
            after: asked.after,
            bound: reach,
            look_up: &asked.look_up,
            limit,
        };
        let found = world
            .read_range(&wanted)
            .await
            .expect("the simulation does not fail");
        let Some(looked_up) = found.looked_up else {
            return;
        };
        let range = world.server.rows(asked.after + 1, found.last);
        let range = range.map(|(seq, row)| world.late_row(seq, row));
        let rows = looked_up.into_iter().chain(range).map(|row| Row {
            seq: row.seq,
            topic: row.topic,
            message: row.message.filter(|_| ours),
            routed: true,
        });
        let fetched = Fetched {
            began,
            snapshot: found.snapshot,
            insert_lsn: found.insert_lsn,
            flush_lsn: found.flush_lsn,
            rows: rows.collect(),
            cut: found.cut,
        };
        let at_snapshot = world.server.last_value();
        world.others_run();
        if world.has(Fault::SequenceAfterSnapshot) {
            taken = world.server.last_value();
        }
        self.taken_at
            .insert(fetched.snapshot.to_string(), at_snapshot);
        // Rows may be evicted at any time.
        let passed = world.random.pick(&[0, asked.after, Seq::MAX]);
        self.cache
            .insert(&asked.read_ahead(reach, taken), fetched, passed);
    }

    /// Reads what the cache lacks for `wanted`, and often further, as `page::short` does.
    pub(super) async fn read_ahead(&mut self, world: &mut World, wanted: &RangeQuery<'_>) {
        let ours = |seq, _: &str| world.server.row(seq).ours;
        let lacking = self.cache.lacking(&self.reader, wanted, ours);
        self.fetch(world, &lacking, wanted.limit, true).await;
    }

    /// Also checks step 2 of the proof: a seq that may become a gap was taken before the snapshot.
    fn serve(
        &mut self,
        world: &World,
        wanted: &RangeQuery<'_>,
    ) -> Result<Option<RangeResult>, StoreError> {
        let ours = |seq, _: &str| world.server.row(seq).ours;
        let found = self.cache.serve(&mut self.reader, wanted, ours, 0);
        if let Some(found) = &found
            && !found.cut
            && wanted.bound > self.taken_at[&found.snapshot.to_string()]
        {
            return Err(corrupt("serve", "a missing seq is newer than the snapshot"));
        }
        Ok(found)
    }
}

/// Reads as `page::cached` does, or without a cache.
pub(super) struct CachedTable<'a> {
    pub(super) world: &'a mut World,
    pub(super) shared: Option<&'a mut Shared>,
}

impl MessageTable for CachedTable<'_> {
    async fn read_range(&mut self, wanted: &RangeQuery<'_>) -> Result<RangeResult, StoreError> {
        let world = &mut *self.world;
        let Some(shared) = self.shared.as_deref_mut() else {
            return world.read_range(wanted).await;
        };
        if let Some(found) = shared.serve(world, wanted)? {
            shared.hits += 1;
            return Ok(found);
        }
        if !world.random.one_in(5) {
            shared.read_ahead(world, wanted).await;
            if let Some(found) = shared.serve(world, wanted)? {
                return Ok(found);
            }
        }
        let found = world.read_range(wanted).await;
        shared.reader.advance(Tick::now());
        found
    }

    async fn late(&mut self, wanted: &LateQuery<'_>) -> Result<LateResult, StoreError> {
        self.world.late(wanted).await
    }
}
