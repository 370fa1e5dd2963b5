//! The parts of PostgreSQL that a reader can observe: xids, snapshots, the lock table, the sequence
//! and the rows. It follows the server's source (`procarray.c`, `varsup.c`, `lock.c`), not the
//! assumptions of the code under test.

use std::collections::BTreeMap;

use outbox_core::Seq;

use super::faults::Fault;

/// One transaction, in whatever database.
#[derive(Debug, Default)]
struct Transaction {
    /// Taken at the first write.
    xid: Option<u64>,
    /// The highest of its own and its savepoints'.
    last_xid: u64,
    locks_table: bool,
    prepared: bool,
    /// Its seqs, each with whether its row has survived every `rollback to`.
    seqs: Vec<(Seq, bool)>,
}

/// A seq that was taken.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Row {
    pub(super) transaction: u32,
    pub(super) xid: u64,
    pub(super) bytes: u16,
    /// Its topic is routed to us.
    pub(super) ours: bool,
    /// How many commits were visible when it was taken.
    pub(super) visible_commits: u32,
    /// The number of its commit, from 1. It is 0 for an uncommitted or rolled-back row.
    pub(super) commit: u32,
    /// Its transaction is open.
    pub(super) open: bool,
}

/// What a snapshot shows, by the server's rules.
#[derive(Clone, Debug)]
pub(super) struct Visible {
    xmin: u64,
    pub(super) xmax: u64,
    running: Vec<u64>,
}

#[derive(Debug)]
pub(super) struct Server {
    next_xid: u64,
    latest_completed: u64,
    /// Top-level xids, sorted; those of prepared transactions as well.
    running: Vec<u64>,
    transactions: BTreeMap<u32, Transaction>,
    begun: u32,
    /// By seq, from 1.
    rows: Vec<Row>,
    there: Bits,
    /// The number of routed messages in each commit, from 1.
    commits: Vec<u32>,
    /// The number of commits that would survive a crash.
    pub(super) flushed: u32,
    fault: Option<Fault>,
}

impl Server {
    pub(super) fn new(next_xid: u64, fault: Option<Fault>) -> Self {
        Self {
            next_xid,
            latest_completed: next_xid - 1,
            running: Vec::new(),
            transactions: BTreeMap::new(),
            begun: 0,
            rows: Vec::new(),
            there: Bits::default(),
            commits: vec![0],
            flushed: 0,
            fault,
        }
    }

    pub(super) fn begin(&mut self) -> u32 {
        self.begun += 1;
        self.transactions.insert(self.begun, Transaction::default());
        self.begun
    }

    fn transaction(&mut self, id: u32) -> &mut Transaction {
        self.transactions.get_mut(&id).expect("it runs")
    }

    /// Takes `RowExclusiveLock` on the message table, which is the first step of an insert.
    pub(super) fn lock_table(&mut self, id: u32) {
        self.transaction(id).locks_table = true;
    }

    pub(super) fn take_xid(&mut self, id: u32) -> u64 {
        let xid = self.next_xid;
        self.next_xid += 1;
        self.running.push(xid);
        let transaction = self.transaction(id);
        assert_eq!(transaction.xid, None, "one top-level xid each");
        transaction.xid = Some(xid);
        transaction.last_xid = xid;
        xid
    }

    /// A savepoint that writes has an xid of its own, which snapshots do not list.
    pub(super) fn savepoint(&mut self, id: u32) {
        let xid = self.next_xid;
        self.next_xid += 1;
        self.transaction(id).last_xid = xid;
    }

    /// `rollback to savepoint`: its xid ends at once, though the transaction continues.
    pub(super) fn roll_back_to_savepoint(&mut self, id: u32, rows: usize) {
        let transaction = self.transaction(id);
        let kept = transaction.seqs.len() - rows;
        transaction.seqs[kept..]
            .iter_mut()
            .for_each(|(_, wanted)| *wanted = false);
        let ended = transaction.last_xid;
        if transaction.xid != Some(ended) {
            self.latest_completed = self.latest_completed.max(ended);
        }
    }

    /// Allocates a seq. The sequence is never rolled back.
    pub(super) fn nextval(&mut self, id: u32, bytes: u16, ours: bool) {
        self.rows.push(Row {
            transaction: id,
            bytes,
            ours,
            visible_commits: self.commits(),
            open: true,
            ..Row::default()
        });
        let seq = self.last_value();
        self.transaction(id).seqs.push((seq, true));
    }

    pub(super) fn prepare(&mut self, id: u32) {
        self.transaction(id).prepared = true;
    }

    pub(super) fn end(&mut self, id: u32, commits: bool) {
        let transaction = self.transactions.remove(&id).expect("it runs");
        let Some(xid) = transaction.xid else { return };
        self.running.retain(|&running| running != xid);
        self.latest_completed = self.latest_completed.max(transaction.last_xid);
        if commits {
            self.commits.push(0);
        }
        let commit = self.commits.len() - 1;
        for (seq, wanted) in transaction.seqs {
            let row = &mut self.rows[seq as usize - 1];
            row.open = false;
            if commits && wanted {
                row.commit = commit as u32;
                row.xid = match self.fault {
                    Some(Fault::RowsCarryTheSavepointsXid) => transaction.last_xid,
                    _ => xid,
                };
                self.commits[commit] += u32::from(row.ours);
                self.there.set(seq);
            }
        }
    }

    /// `GetSnapshotData`: a running transaction may lie at or above `xmax`, and is not listed then.
    pub(super) fn snapshot(&self) -> Visible {
        let xmax = self.latest_completed + 1;
        let mut running = self.running.clone();
        running.retain(|&xid| xid < xmax);
        Visible {
            xmin: running.first().copied().unwrap_or(xmax),
            xmax,
            running,
        }
    }

    /// Returns the low 32 bits of each xid that holds a lock on the message table, as `pg_locks`
    /// does.
    pub(super) fn holders(&self) -> Vec<u32> {
        let hides_prepared = self.fault == Some(Fault::PreparedHoldNoLock);
        let holders = self.transactions.values();
        let holders = holders.filter(|t| t.locks_table && !(t.prepared && hides_prepared));
        holders
            .filter_map(|t| t.xid)
            .map(|xid| xid as u32)
            .collect()
    }

    pub(super) fn last_value(&self) -> Seq {
        self.rows.len() as Seq
    }

    pub(super) fn commits(&self) -> u32 {
        self.commits.len() as u32 - 1
    }

    pub(super) fn ours_of(&self, commit: u32) -> u32 {
        self.commits[commit as usize]
    }

    pub(super) fn row(&self, seq: Seq) -> &Row {
        &self.rows[seq as usize - 1]
    }

    /// Returns the committed rows in this range, in order.
    pub(super) fn rows(&self, lo: Seq, hi: Seq) -> impl Iterator<Item = (Seq, &Row)> {
        let seqs = std::iter::successors(self.there.next(lo), |&seq| self.there.next(seq + 1));
        seqs.take_while(move |&seq| seq <= hi)
            .map(|seq| (seq, self.row(seq)))
    }

    /// Simulates a dump and a restore into a new cluster. Open transactions are lost and the xid
    /// counter restarts, but the rows keep their xids.
    pub(super) fn copy(&mut self, next_xid: u64) {
        for id in self.transactions.keys().copied().collect::<Vec<_>>() {
            self.end(id, false);
        }
        self.next_xid = next_xid;
        self.latest_completed = next_xid - 1;
    }
}

impl Visible {
    /// `pg_visible_in_snapshot`.
    pub(super) fn shows(&self, xid: u64) -> bool {
        xid < self.xmin || (xid < self.xmax && self.running.binary_search(&xid).is_err())
    }

    /// As the server writes it.
    pub(super) fn text(&self) -> String {
        let running: Vec<String> = self.running.iter().map(u64::to_string).collect();
        format!("{}:{}:{}", self.xmin, self.xmax, running.join(","))
    }

    /// From a literal in a statement.
    pub(super) fn read(text: &str) -> Self {
        let mut parts = text.split(':');
        let mut next = || parts.next().expect("three parts");
        let number = |text: &str| text.parse().expect("a number");
        Self {
            xmin: number(next()),
            xmax: number(next()),
            running: next()
                .split(',')
                .filter(|xid| !xid.is_empty())
                .map(number)
                .collect(),
        }
    }
}

/// A set of seqs that is fast to iterate when it is sparse.
#[derive(Debug, Default)]
struct Bits(Vec<u64>);

impl Bits {
    fn set(&mut self, seq: Seq) {
        let (word, bit) = (seq as usize / 64, seq % 64);
        if self.0.len() <= word {
            self.0.resize(word + 1, 0);
        }
        self.0[word] |= 1 << bit;
    }

    /// The first one from `seq` on.
    fn next(&self, seq: Seq) -> Option<Seq> {
        let first = seq as usize / 64;
        let rest = self.0.get(first)? & (u64::MAX << (seq % 64));
        if rest != 0 {
            return Some(first as Seq * 64 + Seq::from(rest.trailing_zeros()));
        }
        let behind = self.0[first + 1..].iter().position(|&word| word != 0)?;
        let word = first + 1 + behind;
        Some(word as Seq * 64 + Seq::from(self.0[word].trailing_zeros()))
    }
}
