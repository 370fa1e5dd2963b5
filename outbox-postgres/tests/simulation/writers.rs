//! What the rest of the cluster does meanwhile: one small step at a time, in any order.

use std::time::Duration;

use super::faults::Fault;
use super::random::Random;
use super::server::Server;

/// How writers behave for a while.
#[derive(Clone, Copy, Debug)]
pub(super) struct Traffic {
    /// The most transactions that are active at a time.
    active: usize,
    /// One in this many steps begins transactions.
    begins: usize,
    /// How many transactions begin in that step.
    together: usize,
    rows: &'static [usize],
    /// Most rows of one step.
    batch: usize,
    /// How many of a hundred roll back, and how many write under savepoints.
    roll_back: usize,
    savepoints: usize,
    /// One in this many stays idle for a long time before it ends, prepared or not.
    rests: usize,
    /// How many of a hundred belong to another database.
    elsewhere: usize,
    payload: u16,
    /// Longest time a step takes.
    tick: Duration,
}

const SHORT: Traffic = Traffic {
    active: 12,
    begins: 5,
    together: 1,
    rows: &[1, 1, 1, 2, 5],
    batch: 2,
    roll_back: 10,
    savepoints: 10,
    rests: 200,
    elsewhere: 10,
    payload: 40,
    tick: Duration::from_micros(400),
};

/// Every second row is rolled back to a savepoint, and leaves a gap.
const SAVEPOINTS: Traffic = Traffic {
    active: 8,
    rows: &[1, 600],
    batch: 3,
    savepoints: 90,
    rests: 4,
    ..SHORT
};

/// Pauses alternate with bursts, while a transaction in another database holds back `xmin`.
const BURSTS: Traffic = Traffic {
    active: 5,
    begins: 40,
    together: 5,
    rows: &[1, 60],
    elsewhere: 20,
    ..SHORT
};

const TRAFFIC: [Traffic; 8] = [
    SHORT,
    SAVEPOINTS,
    BURSTS,
    Traffic {
        active: 60,
        begins: 3,
        payload: 1_000,
        ..SHORT
    },
    // Nearly all transactions roll back, while a few stay open.
    Traffic {
        active: 4,
        begins: 3,
        roll_back: 95,
        rests: 500,
        ..SHORT
    },
    Traffic {
        active: 8,
        roll_back: 50,
        rests: 40,
        tick: Duration::from_millis(3),
        ..SHORT
    },
    // Bulk loads: one alone, and many at once.
    Traffic {
        active: 2,
        begins: 50,
        rows: &[3_000],
        batch: 20,
        ..SHORT
    },
    Traffic {
        active: 40,
        begins: 3,
        rows: &[1, 30, 300],
        batch: 12,
        rests: 20,
        ..SHORT
    },
];

/// The longest step while no writer is active.
const IDLE_TICK: Duration = Duration::from_millis(20);

/// The most transactions that are idle at a time.
const RESTING_MAX: usize = 30;

/// The most steps for which a transaction is idle. Each run picks one. A low value gives periods
/// without any writer.
const RESTS: [usize; 3] = [100, 2_000, 20_000];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    LockLog,
    TakeXid,
    Write,
    Rest,
    End,
}

#[derive(Clone, Copy, Debug)]
struct Writer {
    transaction: u32,
    next: Next,
    rows: usize,
    /// It belongs to another database.
    elsewhere: bool,
    commits: bool,
}

#[derive(Debug)]
pub(super) struct Writers {
    /// A run alternates between only two kinds of traffic, so that each has time to accumulate
    /// gaps.
    kinds: [Traffic; 2],
    traffic: Traffic,
    rest_max: usize,
    active: Vec<Writer>,
    /// Idle transactions, each with the step at which it resumes.
    resting: Vec<(usize, Writer)>,
    steps: usize,
    fault: Option<Fault>,
}

impl Writers {
    pub(super) fn new(random: &mut Random, fault: Option<Fault>) -> Self {
        let kinds = match fault {
            // These two faults rarely show under other traffic.
            Some(Fault::SinceIgnored) => [SAVEPOINTS; 2],
            Some(Fault::LocksBeforePage) => [BURSTS; 2],
            _ => [random.pick(&TRAFFIC), random.pick(&TRAFFIC)],
        };
        Self {
            kinds,
            traffic: kinds[0],
            rest_max: random.pick(&RESTS),
            active: Vec::new(),
            resting: Vec::new(),
            steps: 0,
            fault,
        }
    }

    pub(super) fn change(&mut self, random: &mut Random) {
        self.traffic = random.pick(&self.kinds);
    }

    /// Performs one step of a random writer, and returns its duration.
    pub(super) fn step(&mut self, server: &mut Server, random: &mut Random) -> Duration {
        self.steps += 1;
        if let Some(place) = self
            .resting
            .iter()
            .position(|(until, _)| *until <= self.steps)
        {
            self.active.push(self.resting.swap_remove(place).1);
        }
        let mut tick = self.traffic.tick;
        if random.one_in(self.traffic.begins) && self.active.len() < self.traffic.active {
            (0..self.traffic.together).for_each(|_| self.begin(server, random));
        } else if self.active.is_empty() {
            tick = IDLE_TICK;
        } else {
            let place = random.below(self.active.len());
            self.advance(place, server, random);
        }
        Duration::from_nanos(random.below(tick.as_nanos() as usize) as u64)
    }

    fn begin(&mut self, server: &mut Server, random: &mut Random) {
        let elsewhere = random.percent(self.traffic.elsewhere);
        self.active.push(Writer {
            transaction: server.begin(),
            next: if elsewhere {
                Next::TakeXid
            } else {
                Next::LockLog
            },
            rows: random.pick(self.traffic.rows),
            elsewhere,
            commits: !random.percent(self.traffic.roll_back),
        });
    }

    fn advance(&mut self, place: usize, server: &mut Server, random: &mut Random) {
        let writer = &mut self.active[place];
        let id = writer.transaction;
        match writer.next {
            Next::LockLog => {
                server.lock_table(id);
                if self.fault == Some(Fault::SeqBeforeXid) {
                    server.nextval(id, 1, true);
                }
                writer.next = Next::TakeXid;
            }
            Next::TakeXid => {
                server.take_xid(id);
                writer.next = if writer.elsewhere {
                    Next::Rest
                } else {
                    Next::Write
                };
            }
            Next::Write => {
                let rows = writer.rows.min(1 + random.below(self.traffic.batch));
                write(id, rows, self.traffic, server, random);
                writer.rows -= rows;
                if writer.rows == 0 {
                    writer.next = Next::Rest;
                }
            }
            Next::Rest => {
                writer.next = Next::End;
                let rests = writer.elsewhere || random.one_in(self.traffic.rests);
                if rests && self.resting.len() < RESTING_MAX {
                    if random.one_in(2) {
                        server.prepare(id);
                    }
                    let until = self.steps + random.below(self.rest_max);
                    self.resting.push((until, self.active.swap_remove(place)));
                }
            }
            Next::End => {
                server.end(id, writer.commits);
                self.active.swap_remove(place);
            }
        }
    }

    /// Ends every transaction that holds a lock on the message table. Those in other databases may
    /// stay open.
    pub(super) fn end_all(&mut self, server: &mut Server, random: &mut Random) {
        let resting = self.resting.drain(..).map(|(_, writer)| writer);
        let all: Vec<Writer> = self.active.drain(..).chain(resting).collect();
        let foreign_ones_stay = random.one_in(2);
        for writer in all {
            if !(writer.elsewhere && foreign_ones_stay) {
                server.end(writer.transaction, writer.commits);
            }
        }
    }

    /// Drops all writers, because they stay on the old cluster.
    pub(super) fn forget_all(&mut self) {
        self.active.clear();
        self.resting.clear();
    }
}

/// Inserts rows, sometimes under a savepoint, and sometimes rolls back to it.
fn write(id: u32, rows: usize, traffic: Traffic, server: &mut Server, random: &mut Random) {
    let savepoint = random.percent(traffic.savepoints);
    if savepoint {
        server.savepoint(id);
    }
    for _ in 0..rows {
        let bytes = 1 + random.below(traffic.payload.into());
        server.nextval(id, bytes as u16, !random.one_in(8));
    }
    if savepoint && random.one_in(3) {
        server.roll_back_to_savepoint(id, rows);
    }
}
