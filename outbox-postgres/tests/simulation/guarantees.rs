//! The outbox's guarantees, checked for every message that is handed out. The checks use only the
//! server's state, and no gaps or snapshots.

use std::collections::HashSet;

use outbox_core::Seq;

use super::server::Server;

/// The description of a violated guarantee.
pub(super) type Violation = String;

#[derive(Clone, Copy, Debug, Default)]
struct Delivery {
    /// The last session that handed it out, counted from 1.
    session: u32,
    settled: bool,
}

#[derive(Debug)]
pub(super) struct Guarantees {
    session: u32,
    /// By seq, from 1.
    delivered: Vec<Delivery>,
    /// How many messages of each commit were handed out at least once.
    delivered_of: Vec<u32>,
    /// All messages of earlier commits were handed out.
    whole_below: u32,
    /// The last seq handed out of each transaction.
    last_of: Vec<Seq>,
    /// Settled messages that this session may hand out again.
    may_repeat: HashSet<Seq>,
    /// The rows of another cluster have xids that this one allocates again, so two transactions can
    /// be confused. That must lose nothing, but a row may be delayed by a page or duplicated.
    pub(super) xids_mixed: bool,
    pub(super) handed_out: u64,
    pub(super) repeated: u64,
}

impl Default for Guarantees {
    fn default() -> Self {
        Self {
            session: 1,
            delivered: Vec::new(),
            delivered_of: Vec::new(),
            whole_below: 0,
            last_of: Vec::new(),
            may_repeat: HashSet::new(),
            xids_mixed: false,
            handed_out: 0,
            repeated: 0,
        }
    }
}

impl Guarantees {
    /// Starts a new session. `may_repeat` has the settled messages of partly settled pages.
    pub(super) fn begin_session(&mut self, may_repeat: HashSet<Seq>) {
        self.session += 1;
        self.may_repeat = may_repeat;
    }

    /// Checks and records a message that is handed out.
    pub(super) fn hand_out(&mut self, server: &Server, seq: Seq) -> Result<(), Violation> {
        let row = server.row(seq);
        if row.commit == 0 {
            return Err(format!("{seq} was handed out and never committed"));
        }
        if row.commit > server.flushed {
            return Err(format!("{seq} was handed out before it was durable"));
        }
        self.handed_out += 1;
        self.delivered.resize(
            self.delivered.len().max(server.last_value() as usize),
            Delivery::default(),
        );
        let delivered = &mut self.delivered[seq as usize - 1];
        let before = std::mem::replace(&mut delivered.session, self.session);
        if before == self.session && !self.xids_mixed {
            return Err(format!("{seq} was handed out twice"));
        }
        if delivered.settled && !self.xids_mixed {
            self.repeated += 1;
            return match self.may_repeat.contains(&seq) {
                true => Ok(()),
                false => Err(format!("{seq} was settled and handed out again")),
            };
        }
        match before {
            0 if !self.xids_mixed => self.first_time(server, seq),
            _ => Ok(()),
        }
    }

    /// Checks the order, which applies only to the first delivery of each message.
    fn first_time(&mut self, server: &Server, seq: Seq) -> Result<(), Violation> {
        let row = server.row(seq);
        self.delivered_of.resize(server.commits() as usize + 1, 0);
        while self.whole_below <= server.commits()
            && self.delivered_of[self.whole_below as usize] == server.ours_of(self.whole_below)
        {
            self.whole_below += 1;
        }
        if self.whole_below <= row.visible_commits {
            return Err(format!(
                "{seq} was handed out before a message of commit {}, which was visible before {seq} \
                 was enqueued",
                self.whole_below
            ));
        }
        self.delivered_of[row.commit as usize] += 1;
        let transaction = row.transaction as usize;
        self.last_of
            .resize(self.last_of.len().max(transaction + 1), 0);
        let last = std::mem::replace(&mut self.last_of[transaction], seq);
        match last < seq {
            true => Ok(()),
            false => Err(format!(
                "{seq} was handed out behind {last} of the same transaction"
            )),
        }
    }

    pub(super) fn settle(&mut self, seq: Seq) {
        self.delivered[seq as usize - 1].settled = true;
    }

    pub(super) fn is_settled(&self, seq: Seq) -> bool {
        self.delivered
            .get(seq as usize - 1)
            .is_some_and(|delivered| delivered.settled)
    }

    /// Checks that a scan after a marker, up to the reader's position, omits exactly the unread
    /// rows.
    pub(super) fn read_again(&self, seq: Seq, left_out: bool) -> Result<(), Violation> {
        let delivered = self
            .delivered
            .get(seq as usize - 1)
            .copied()
            .unwrap_or_default();
        let now = delivered.session == self.session;
        match left_out {
            _ if self.xids_mixed => Ok(()),
            true if now => Err(format!(
                "{seq} was handed out, and would be lost behind a marker"
            )),
            true if delivered.settled && !self.may_repeat.contains(&seq) => Err(format!(
                "{seq} was settled, and would be lost behind a marker"
            )),
            false if !now && !delivered.settled => {
                Err(format!("{seq} is still to come, and would go out twice"))
            }
            _ => Ok(()),
        }
    }

    /// Checks that nothing is lost, once all transactions have ended and the reader is idle.
    pub(super) fn at_the_end(&self, server: &Server) -> Result<(), Violation> {
        let mut ours = server.rows(1, Seq::MAX).filter(|(_, row)| row.ours);
        match ours.find(|&(seq, _)| !self.is_settled(seq)) {
            Some((seq, _)) => Err(format!("{seq} was committed and is lost")),
            None => Ok(()),
        }
    }
}
