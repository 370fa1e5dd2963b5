//! The reads from which [`outbox_core::census`] computes what waits.

use async_trait::async_trait;
use outbox_core::census::{self, Census, Depth, Outline, Part, Probe, Span};
use outbox_core::{Seq, StoreError, Tally};
use sqlx::mysql::MySqlRow;

use super::unsequenced::{self, Unsequenced};
use crate::connect::pool::Db;
use crate::schema::routes::Routes;
use crate::schema::runs::{self, BLOCK, IN_ORDER, SEQ};
use crate::sequencer::OpenGaps;
use crate::sequencer::head::Head;
use crate::sql::row::get;
use crate::sql::{Sql, sql};

/// The probes that travel in one packet.
const PROBES_AT_ONCE: usize = 256;

/// When `m` became due.
pub(super) const DUE: Sql =
    Sql::fixed("greatest(m.created_at, coalesce(m.deliver_after, m.created_at))");

pub(crate) struct Measured {
    pub tallies: Vec<Tally>,
    /// The last seq once every committed message has one.
    pub last_seq: Seq,
    pub gaps: u64,
}

/// Returns the tally of each destination, by name. `db` must be in a snapshot.
pub(crate) async fn measure(db: &mut Db, depth: Depth) -> Result<Measured, StoreError> {
    let (head, routes) = (Head::read(db).await?, Routes::read(db).await?);
    let unsequenced = Unsequenced::read(db, &head, depth.rows()).await?;
    let outlines = sql!(
        "select o.name, l.owner, p.cursor_seq, \
                (select min(from_seq) from outbox_parked_key where destination = o.name), \
                (select count(*) from outbox_parked_key where destination = o.name), \
                (select 1 from outbox_delivery where destination = o.name limit 1) is not null, \
                (select coalesce(sum(messages), 0) from outbox_request \
                  where destination = o.name and action = 'resend') \
           from outbox_progress p join outbox_lease l on l.destination = p.destination \
                join outbox_destination o on o.name = p.destination \
          order by o.name"
    );
    let outlines = db.map(outlines, |row| {
        let (name, cursor): (String, Seq) = (get(row, 0)?, get(row, 2)?);
        let sequenced = (cursor.saturating_add(1), head.last_seq);
        Ok(Outline {
            unsequenced: unsequenced.probe(&routes.of(&name), head.last_seq + 1),
            destination: name,
            owner: get(row, 1)?,
            unread: [sequenced].into_iter().chain(unsequenced.rest).collect(),
            followers: get::<Option<Seq>>(row, 3)?.map(|from| (from, cursor)),
            markers: get(row, 4)?,
            has_records: get(row, 5)?,
            resent: get(row, 6)?,
        })
    });
    let (outlines, head) = (outlines.await?, &head);
    Ok(Measured {
        tallies: census::tallies(&mut Prober { db, routes, head }, &outlines, depth).await?,
        last_seq: head.last_seq + unsequenced.all,
        gaps: OpenGaps::of(head, None).count,
    })
}

struct Prober<'a> {
    db: &'a mut Db,
    routes: Routes,
    head: &'a Head,
}

#[async_trait]
impl Census for Prober<'_> {
    async fn probe(
        &mut self,
        part: Part,
        spans: &[Span<'_>],
        rows: i64,
    ) -> Result<Vec<Probe>, StoreError> {
        let mut probes = Vec::new();
        for spans in spans.chunks(PROBES_AT_ONCE) {
            let statements = spans.iter().map(|span| self.statement(part, span, rows));
            let statements = Sql::join(statements, "; ", "");
            probes.extend(self.db.map(statements, probe).await?);
        }
        Ok(probes)
    }
}

fn probe(row: &MySqlRow) -> Result<Probe, StoreError> {
    let number = |at| Ok::<_, StoreError>(get::<Option<i64>>(row, at)?.unwrap_or(0));
    Ok(Probe {
        rows: number(0)?,
        found: number(1)?,
        later: number(2)?,
        first: number(3)?,
        through: number(4)?,
        last: number(5)?,
        oldest_seconds: get::<Option<f64>>(row, 6)?.map(|micros| micros / 1e6),
    })
}

impl Prober<'_> {
    /// Selects one row with the columns of a [`Probe`].
    fn statement(&self, part: Part, span: &Span<'_>, rows: i64) -> Sql {
        let (name, now) = (span.destination, self.head.now);
        let (kinds, last) = match part {
            Part::Unread if span.from > self.head.last_seq => (
                unsequenced::kinds(self.head, &self.routes.of(name), span, rows),
                unsequenced::last(self.head, span),
            ),
            Part::Unread | Part::Followers => (self.messages(part, span), last_message(span)),
            Part::Records => (
                sql!(
                    "select d.seq, cast(null as datetime) as due, 1 as kind from {records} order by d.seq",
                    records = records(span)
                ),
                last_record(span),
            ),
            Part::Scheduled => (
                sql!(
                    "select d.seq, d.next_attempt as due, if(d.next_attempt > {now}, 2, 1) as kind \
                       from {records} order by d.seq",
                    now,
                    records = records(span)
                ),
                last_record(span),
            ),
            Part::Due => (
                sql!(
                    "select seq, next_attempt as due, state = 'scheduled' as kind \
                       from outbox_delivery force index (due) \
                      where destination = {name} and next_attempt <= {now} order by next_attempt",
                    name,
                    now
                ),
                sql!("0"),
            ),
            Part::Ages => return self.ages(span, rows),
            Part::Keys => return keys(name, rows),
            Part::Resent => return self.resent(name, rows),
        };
        // The kind of a row is 1 if it is found, and 2 if it is later.
        sql!(
            "select count(*), sum(kind = 1), sum(kind = 2), min(seq), max(seq), \
                    if(count(*) = {rows}, ({last}), 0), \
                    timestampdiff(microsecond, min(if(kind = 1, due, null)), {now}) \
               from ({kinds} limit {rows}) probed",
            rows,
            last,
            now,
            kinds
        )
    }

    fn messages(&self, part: Part, span: &Span<'_>) -> Sql {
        let (name, now) = (span.destination, self.head.now);
        let has_record = sql!(
            "(select 1 from outbox_delivery d where d.destination = {name} and d.seq = {SEQ})",
            name,
            SEQ
        );
        let kind = match part {
            // An erasure gives a record to an unread message.
            Part::Unread => sql!(
                "case when m.expires_at <= {now} and {has_record} then 0 \
                      when m.deliver_after > {now} then 2 else 1 end",
                now,
                has_record
            ),
            _ => sql!(
                "if({follows}, {has_record} is null, 0)",
                follows = follows_marker(name),
                has_record
            ),
        };
        sql!(
            "select {SEQ} as seq, {DUE} as due, if({covered}, {kind}, 0) as kind \
               from {messages} {IN_ORDER}",
            SEQ,
            DUE,
            covered = self.routes.of(name).condition(span.from),
            kind,
            messages = runs::between(span.from, span.to),
            IN_ORDER
        )
    }

    fn ages(&self, span: &Span<'_>, rows: i64) -> Sql {
        sql!(
            "select count(*), sum(d.redelivery = 0 and m.deliver_after is null), 0, 0, 0, 0, \
                    timestampdiff(microsecond, min(least(d.updated_at, \
                        if(d.redelivery > 0, coalesce({resent_at}, d.updated_at), {DUE}))), {now}) \
               from (select d.seq, d.redelivery, d.updated_at from {records} \
                      order by d.seq limit {rows}) d {message}",
            resent_at = resent_at(span.destination),
            DUE,
            now = self.head.now,
            records = records(span),
            rows,
            message = runs::at("d.seq")
        )
    }

    fn resent(&self, name: &str, rows: i64) -> Sql {
        sql!(
            "select count(*), count(distinct if(is_counted, null, seq)), 0, 0, 0, 0, \
                    if(min(is_counted), null, timestampdiff(microsecond, {resent_at}, {now})) \
               from (select j.seq, coalesce( \
                         (select d.state in ('retrying', 'parked') \
                                 or d.state = 'scheduled' and d.next_attempt <= {now} \
                            from outbox_delivery d where d.destination = {name} and d.seq = j.seq), \
                         j.seq > (select cursor_seq from outbox_progress where destination = {name}) \
                         or exists (select 1 from outbox_parked_key where destination = {name}) \
                            and (select {follows} from outbox_head h {message}) is true) as is_counted \
                       from outbox_request q straight_join outbox_request_message j \
                            force index (primary) on j.request = q.id \
                      where q.destination = {name} and q.action = 'resend' \
                      order by q.id limit {rows}) probed",
            resent_at = resent_at(name),
            now = self.head.now,
            name,
            follows = follows_marker(name),
            message = runs::at("j.seq"),
            rows
        )
    }
}

/// A `from` clause and a `where` clause for the span's delivery records, as `d`.
fn records(span: &Span<'_>) -> Sql {
    sql!(
        "outbox_delivery d force index (of_state) \
         where d.destination = {name} and d.state = {state} and d.seq between {from} and {to}",
        name = span.destination,
        state = span.state,
        from = span.from,
        to = span.to
    )
}

fn last_record(span: &Span<'_>) -> Sql {
    sql!(
        "select d.seq from {records} order by d.seq desc limit 1",
        records = records(span)
    )
}

fn last_message(span: &Span<'_>) -> Sql {
    sql!(
        "select least(last_seq, {to}) from outbox_run force index (primary) \
          where seq_block <= {block} and first_seq <= {to} \
          order by seq_block desc, first_seq desc limit 1",
        to = span.to,
        block = span.to / BLOCK
    )
}

/// A condition: `m` is at or after the marker of its key.
fn follows_marker(name: &str) -> Sql {
    sql!(
        "(m.deliver_after is null and {SEQ} >= (select k.from_seq from outbox_parked_key k \
           where k.destination = {name} and k.topic = m.topic and k.message_key = m.message_key))",
        SEQ,
        name
    )
}

/// A request has no time, and is deleted when it is applied. The audit log has the latest.
fn resent_at(name: &str) -> Sql {
    sql!(
        "(select decided_at from outbox_audit where action = 'resend' and subject = {name} \
           order by id desc limit 1)",
        name
    )
}

fn keys(name: &str, rows: i64) -> Sql {
    let keys = ["retrying", "parked", "dead"].map(|state| {
        sql!(
            "select topic, message_key from ( \
                 select topic, message_key, blocks_key from outbox_delivery force index (of_state) \
                  where destination = {name} and state = {state} order by seq limit {rows}) d \
              where message_key is not null and (blocks_key or {state} <> 'dead')",
            name,
            state,
            rows
        )
    });
    sql!(
        "select 0, count(*), 0, 0, 0, 0, null from ({keys} union \
             select topic, message_key from outbox_parked_key where destination = {name}) blocked",
        keys = Sql::join(keys, " union ", ""),
        name
    )
}
