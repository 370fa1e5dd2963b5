//! The message table behind a cache, which other sessions fill at other positions and times.

use std::collections::HashMap;

use outbox_core::{PageLimit, Seq, StoreError};

use super::faults::Fault;
use super::table::World;
use crate::error::damaged;
use crate::paging::reading::{Ask, Found, LateAsk, LateFound, Log};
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
        let ask = Ask {
            after: asked.after,
            bound: reach,
            look_up: &asked.look_up,
            limit,
        };
        let found = world
            .stretch(&ask)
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

    /// Reads what the cache lacks for `ask`, and often further, as `page::short` does.
    pub(super) async fn read_ahead(&mut self, world: &mut World, ask: &Ask<'_>) {
        let ours = |seq, _: &str| world.server.row(seq).ours;
        let lacking = self.cache.lacking(&self.reader, ask, ours);
        self.fetch(world, &lacking, ask.limit, true).await;
    }

    /// Also checks step 2 of the proof: a seq that may become a gap was taken before the snapshot.
    fn serve(&mut self, world: &World, ask: &Ask<'_>) -> Result<Option<Found>, StoreError> {
        let ours = |seq, _: &str| world.server.row(seq).ours;
        let found = self.cache.serve(&mut self.reader, ask, ours, 0);
        if let Some(found) = &found
            && !found.cut
            && ask.bound > self.taken_at[&found.snapshot.to_string()]
        {
            return Err(damaged("serve", "a missing seq is newer than the snapshot"));
        }
        Ok(found)
    }
}

/// Reads as `page::cached` does, or without a cache.
pub(super) struct SharedLog<'a> {
    pub(super) world: &'a mut World,
    pub(super) shared: Option<&'a mut Shared>,
}

impl Log for SharedLog<'_> {
    async fn stretch(&mut self, ask: &Ask<'_>) -> Result<Found, StoreError> {
        let world = &mut *self.world;
        let Some(shared) = self.shared.as_deref_mut() else {
            return world.stretch(ask).await;
        };
        if let Some(found) = shared.serve(world, ask)? {
            shared.hits += 1;
            return Ok(found);
        }
        if !world.random.one_in(5) {
            shared.read_ahead(world, ask).await;
            if let Some(found) = shared.serve(world, ask)? {
                return Ok(found);
            }
        }
        let found = world.stretch(ask).await;
        shared.reader.advance(Tick::now());
        found
    }

    async fn late(&mut self, ask: &LateAsk<'_>) -> Result<LateFound, StoreError> {
        self.world.late(ask).await
    }
}
