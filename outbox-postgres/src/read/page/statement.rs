//! A long page's statement, which reads gaps, new seqs and the snapshot's header in one snapshot.
//!
//! With two statements, a late message can commit in between, which loses messages and breaks their
//! order. Numbers are literals, because only constants let the planner prune partitions. Topic
//! filters are in the select list, where they make the payload null. In WHERE, they would make
//! another destination's rows look like gaps.

use outbox_core::{KeyRef, PageLimit, Seq, TopicPattern, limits};
use outbox_migrations::{in_schema, quote_literal};

use super::header::Header;
use super::rows::COLUMNS;
use crate::paging::reading::LateQuery;
use crate::paging::unread::Unread;

/// The schema, session and server that a statement is built for.
#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    pub(crate) schema: &'a str,
    /// A query for whether the session is still valid in the snapshot.
    pub(crate) session_holds: &'a str,
    /// Whether the server reports WAL positions.
    pub(crate) wal_positions: bool,
}

/// What one page reads.
pub(crate) struct PageRequest<'a> {
    pub(crate) scope: Scope<'a>,
    /// The exclusive start of the range.
    pub(crate) after: Seq,
    /// The inclusive end of the range.
    pub(crate) bound: Seq,
    /// The destination's topics in that range.
    pub(crate) patterns: &'a [TopicPattern],
    /// Seqs below it that were missing.
    pub(crate) look_up: &'a [Seq],
    pub(crate) limit: PageLimit,
    /// If set, the range is not measured, and the header reports no cut for it. A row with a larger
    /// payload is marked as oversized, and comes without it.
    pub(crate) payload_max: Option<usize>,
}

impl PageRequest<'_> {
    /// The statement, its numbers written into it.
    pub(crate) fn copy(&self) -> String {
        self.scope.copy(&self.arms(), self.limit)
    }

    /// Returns one arm for the single seqs and one for the range. An OR of both would be planned as
    /// a filter over every row already sent.
    fn arms(&self) -> Vec<Arm> {
        let singles = || Arm::looked_up(seqs_predicate(self.look_up), self.look_up.len());
        let predicate = format!("m.seq > {} and m.seq <= {}", self.after, self.bound);
        let singles = (!self.look_up.is_empty()).then(singles);
        singles
            .into_iter()
            .chain([self.range_arm(predicate)])
            .collect()
    }

    fn range_arm(&self, predicate: String) -> Arm {
        Arm {
            kind: 2,
            predicate,
            ours: ours(self.patterns),
            rows_max: self.bound - self.after,
            payload_max: self.payload_max,
        }
    }
}

/// A request to re-read the rows of a range that became visible between two snapshots.
pub(crate) struct LateRequest<'a> {
    pub(crate) scope: Scope<'a>,
    pub(crate) wanted: &'a LateQuery<'a>,
    /// The destination's topics in that range.
    pub(crate) patterns: &'a [TopicPattern],
}

impl LateRequest<'_> {
    /// The statement. A message's xid is that of its transaction, never of a savepoint's.
    pub(crate) fn copy(&self) -> String {
        let LateQuery { lo, hi, .. } = self.wanted;
        let predicate = match self.wanted.since {
            // A snapshot of another cluster means nothing here, so every row is read.
            None => format!("m.seq >= {lo} and m.seq <= {hi}"),
            Some(since) => format!(
                "m.seq >= {lo} and m.seq <= {hi} \
                 and not pg_visible_in_snapshot(m.xid, '{since}') \
                 and pg_visible_in_snapshot(m.xid, '{}')",
                self.wanted.until
            ),
        };
        let arm = Arm {
            kind: 1,
            predicate,
            ours: ours(self.patterns),
            rows_max: hi - lo + 1,
            payload_max: None,
        };
        self.scope.copy(&[arm], self.wanted.limit)
    }
}

/// Returns the COPY of `select`, which must have a header row.
///
/// COPY takes its snapshot before its locks, and a table that is rewritten or truncated in between
/// looks empty. The statement then returns no row at all. The server checks that once, with the
/// locks held. A WHERE clause would cost a projection of each row.
fn copy(schema: &str, select: &str) -> String {
    let same_files = "select {schema}.message_files() = {schema}.current_message_files()";
    format!(
        "copy ({select} limit case when ({}) then null else 0 end) to stdout (format binary)",
        in_schema(same_files, schema)
    )
}

/// Returns a query for a header row with these words.
fn header_row(words: &str) -> String {
    format!(
        "(select 0::int2, 0::int8, null::uuid, {words}, \
            null::text, null::bytea, null::text, null::jsonb, \
            null::timestamptz, null::timestamptz, null::timestamptz)"
    )
}

impl Scope<'_> {
    fn copy(&self, arms: &[Arm], limit: PageLimit) -> String {
        copy(self.schema, &self.select(arms, limit))
    }

    fn select(&self, arms: &[Arm], limit: PageLimit) -> String {
        let mut ctes = Vec::new();
        let mut cuts = Vec::new();
        let mut selects = Vec::new();
        for (index, arm) in arms.iter().enumerate() {
            let name = format!("cut_{index}");
            if arm.payload_max.is_none() && arm.needs_cut(limit) {
                ctes.push(format!("{name} as materialized ({})", arm.cut(limit)));
                cuts.push(format!(
                    "(select case when whole then '-' else seq::text end from {name})"
                ));
                selects.push(arm.select(limit, Some(&name)));
            } else {
                cuts.push("'-'".to_owned());
                selects.push(arm.select(limit, None));
            }
        }
        let with = if ctes.is_empty() {
            String::new()
        } else {
            format!("with {} ", ctes.join(", "))
        };
        let all = [selects, vec![self.header(&cuts)]]
            .concat()
            .join(" union all ");
        in_schema(&format!("{with}{all}"), self.schema)
    }

    /// Returns the header row, whose words are: the sequence, snapshot, insert LSN, flush LSN, row
    /// security, whether the session is still valid, and for each arm the seq it was cut at (`-`:
    /// it was not). The LSN is taken after the snapshot, so it follows every commit the snapshot
    /// shows. `set_config` adds no word: a function that is unsafe in parallel plans keeps the rows
    /// in order.
    fn header(&self, cuts: &[String]) -> String {
        let positions = match self.wal_positions {
            true => {
                "(pg_current_wal_insert_lsn() - '0/0')::int8, \
                 (pg_current_wal_flush_lsn() - '0/0')::int8"
            }
            // Every page counts as not yet flushed.
            false => "1, 0",
        };
        header_row(&format!(
            "concat_ws(' ', \
                {sequence}, pg_current_snapshot(), \
                {positions}, \
                row_security_active('{{schema_in_text}}.message'::regclass)::int, \
                ({holds})::int, \
                nullif(set_config('row_security', 'off', true), 'off'), {})",
            cuts.join(", "),
            sequence = Header::sequence_sql(self.schema),
            holds = self.session_holds,
        ))
    }
}

/// One part of the union.
struct Arm {
    kind: i16,
    predicate: String,
    /// A SQL condition for the rows that are routed to this destination, or `None` for all rows.
    ours: Option<String>,
    /// No more rows than this can match.
    rows_max: i64,
    /// See [`PageRequest::payload_max`].
    payload_max: Option<usize>,
}

impl Arm {
    /// The rows of open gaps. The caller checks each against the routes that applied at its seq.
    fn looked_up(predicate: String, seqs: usize) -> Self {
        Self {
            kind: 1,
            predicate,
            ours: None,
            rows_max: i64::try_from(seqs).unwrap_or(i64::MAX),
            payload_max: None,
        }
    }

    /// Whether the limit may end this arm early.
    fn needs_cut(&self, limit: PageLimit) -> bool {
        let rows = usize::try_from(self.rows_max).unwrap_or(usize::MAX);
        // The store's payload limit can rise at any time, and one row always fits.
        let most = rows.saturating_mul(limits::PAYLOAD_BYTES_CEILING);
        rows > limit.rows || rows > 1 && most > limit.bytes
    }

    /// Returns SQL for the last seq within both limits, and for whether all rows fit. The first row
    /// with a payload always fits, however large, because its running sum equals its own length.
    /// Lengths are read without the payloads. The running sum costs as much as the rows themselves,
    /// so it is computed only if they do not all fit.
    fn cut(&self, limit: PageLimit) -> String {
        let length = match &self.ours {
            None => "octet_length(m.payload)".to_owned(),
            Some(ours) => format!("case when {ours} then octet_length(m.payload) else 0 end"),
        };
        let base = format!(
            "(select m.seq, {length} as bytes from {{schema}}.message m where {} \
              order by m.seq limit {})",
            self.predicate, limit.rows
        );
        format!(
            "select count(*) < {rows} and coalesce(sum(bytes), 0) <= {bytes} as whole, \
                case when sum(bytes) <= {bytes} then max(seq) else ( \
                select max(w.seq) filter (where w.total <= {bytes} or w.total = w.bytes) from ( \
                    select seq, bytes, \
                           sum(bytes) over (order by seq rows unbounded preceding) as total \
                      from {base} running) w) end as seq \
              from {base} whole",
            bytes = limit.bytes,
            rows = limit.rows,
        )
    }

    fn select(&self, limit: PageLimit, cut: Option<&str>) -> String {
        let columns = match self.payload_max {
            None => columns(self.kind, self.ours.as_deref()),
            Some(bytes) => capped_columns(bytes, self.ours.as_deref().unwrap_or("true")),
        };
        let cut = cut.map_or(String::new(), |cut| {
            format!(" and m.seq <= (select seq from {cut})")
        });
        format!(
            "(select {columns} from {{schema}}.message m where {}{cut} order by m.seq limit {})",
            self.predicate, limit.rows
        )
    }
}

/// Returns the columns of a row. It has its payload and headers only where `ours` is true.
pub(crate) fn columns(kind: i16, ours: Option<&str>) -> String {
    let keep = |column: &str| match ours {
        None => format!("m.{column}"),
        Some(ours) => format!("case when {ours} then m.{column} end"),
    };
    COLUMNS
        .replace("{kind}", &kind.to_string())
        .replace("{payload}", &keep("payload"))
        .replace("{headers}", &keep("headers"))
}

/// Returns the columns of a row in the range, with no payload above `bytes`. The conditions are
/// ordered so that most rows evaluate `ours` once.
fn capped_columns(bytes: usize, ours: &str) -> String {
    let fits = format!("octet_length(m.payload) <= {bytes}");
    let when = |test: &str, value: &str| format!("case when {test} and {ours} then {value} end");
    COLUMNS
        .replace("{kind}", &when(&format!("not {fits}"), "3::int2"))
        .replace("{payload}", &when(&fits, "m.payload"))
        .replace("{headers}", &when("m.headers is not null", "m.headers"))
}

/// Rows by their seqs, for the look-up of gaps and of delivery records.
pub(crate) fn seqs_predicate(seqs: &[Seq]) -> String {
    let seqs: Vec<String> = seqs.iter().map(Seq::to_string).collect();
    format!("m.seq = any ('{{{}}}'::int8[])", seqs.join(","))
}

/// The tables that can hold a message. `kept` has those that outlive their partition. A message may
/// be in both for a while.
const TABLES: [&str; 2] = ["message", "kept"];

/// Rows of these seqs, wherever they are.
pub(crate) fn copy_seqs(schema: &str, seqs: &[Seq]) -> String {
    let columns = columns(1, None);
    let selects = everywhere(&format!("select {columns}"), &seqs_predicate(seqs));
    let select = format!("{selects} union all {}", header_row("''"));
    copy(schema, &in_schema(&select, schema))
}

/// Seq and payload length of these seqs.
pub(crate) fn lengths_of_seqs(schema: &str, seqs: &[Seq]) -> String {
    let lengths = "select m.seq, octet_length(m.payload)";
    in_schema(&everywhere(lengths, &seqs_predicate(seqs)), schema)
}

/// Seq, topic and key of these seqs, and whether each has a due time.
pub(crate) fn heads_of_seqs(schema: &str, seqs: &[Seq]) -> String {
    let heads = everywhere(
        "select m.seq, m.topic, m.key, m.deliver_after is not null as has_due_time",
        &seqs_predicate(seqs),
    );
    in_schema(
        &format!("select distinct * from ({heads}) heads order by seq"),
        schema,
    )
}

/// Seq and payload length of the first messages of a key in a range that were handed out and have
/// no delivery row.
pub(crate) fn lengths_of_key(
    schema: &str,
    destination: &str,
    key: &KeyRef,
    (from, through): (Seq, Seq),
    unread: &Unread<'_>,
    rows: usize,
) -> String {
    let predicate = format!(
        "m.seq >= {from} and m.seq <= {through} and m.topic = {} and m.key = {{key}} \
         and not exists (select from {{schema}}.delivery d where d.destination = {} \
             and d.seq = m.seq)",
        quote_literal(&key.topic),
        quote_literal(destination),
    );
    let lengths = "select m.seq, octet_length(m.payload) as bytes";
    // A partition with an open gap is not emptied, so every row in `kept` was handed out.
    let all = format!(
        "{lengths} from {{schema}}.message m where {predicate}{} \
         union all {lengths} from {{schema}}.kept m where {predicate}",
        unread.left_out()
    );
    let text = format!("select distinct seq, bytes from ({all}) found order by seq limit {rows}");
    // The key is inserted last, because it is user input and may resemble a placeholder.
    in_schema(&text, schema).replace("{key}", &quote_literal(&key.key))
}

fn everywhere(select: &str, predicate: &str) -> String {
    TABLES
        .map(|table| format!("{select} from {{schema}}.{table} m where {predicate}"))
        .join(" union all ")
}

/// Returns a SQL condition that the topic matches `patterns`: `None` if every topic does, and
/// `false` if none does.
pub(crate) fn ours(patterns: &[TopicPattern]) -> Option<String> {
    if patterns.iter().any(TopicPattern::is_all) {
        return None;
    }
    let terms: Vec<String> = patterns
        .iter()
        .map(|pattern| {
            if pattern.as_str().contains('*') {
                format!("m.topic like {}", quote_literal(&pattern.to_like()))
            } else {
                format!("m.topic = {}", quote_literal(pattern.as_str()))
            }
        })
        .collect();
    Some(match terms.len() {
        0 => "false".to_owned(),
        _ => format!("({})", terms.join(" or ")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request<'a>(look_up: &'a [Seq], patterns: &'a [TopicPattern]) -> PageRequest<'a> {
        PageRequest {
            scope: Scope {
                schema: "outbox",
                session_holds: "true",
                wal_positions: true,
            },
            after: 10,
            bound: 12,
            patterns,
            look_up,
            limit: PageLimit::default(),
            payload_max: None,
        }
    }

    #[test]
    fn only_a_single_row_or_capped_payloads_are_read_without_measuring() {
        let patterns = ["*".parse().unwrap()];
        let mut request = request(&[], &patterns);
        assert!(request.copy().contains("with "));
        request.payload_max = Some(1_024);
        assert!(!request.copy().contains("with "));
        (request.bound, request.payload_max) = (11, None);
        let copy = request.copy();
        assert!(!copy.contains("with "), "{copy}");
        assert!(copy.contains("m.seq > 10 and m.seq <= 11"), "{copy}");
    }

    #[test]
    fn a_topic_filter_stands_in_the_columns_and_never_in_where() {
        let patterns = ["a_b.*".parse().unwrap(), "c".parse().unwrap()];
        let copy = request(&[], &patterns).copy();
        assert!(
            copy.contains(
                "case when (m.topic like E'a\\\\_b.%' or m.topic = 'c') then m.payload end"
            ),
            "{copy}"
        );
        let arm = copy.split("union all").next().unwrap();
        let tail = arm.rsplit("where").next().unwrap();
        assert!(!tail.contains("topic"), "{copy}");
    }

    #[test]
    fn a_key_that_looks_like_a_placeholder_stays_as_it_is() {
        let key = KeyRef {
            topic: "t".into(),
            key: "{schema}'{key}".into(),
        };
        let sql = lengths_of_key("outbox", "d", &key, (1, 2), &Unread::default(), 10);
        assert!(sql.contains("m.key = '{schema}''{key}'"), "{sql}");
    }

    #[test]
    fn gaps_are_looked_up_by_constants() {
        let copy = request(&[3, 5], &[]).copy();
        assert!(copy.contains("m.seq = any ('{3,5}'::int8[])"), "{copy}");
    }

    #[test]
    fn late_rows_are_those_between_two_snapshots() {
        let (since, until) = ("5:5:".parse().unwrap(), "9:9:".parse().unwrap());
        let mut wanted = LateQuery {
            lo: 3,
            hi: 9,
            since: Some(&since),
            until: &until,
            limit: PageLimit::default(),
        };
        let scope = request(&[], &[]).scope;
        let copy = |wanted: &LateQuery<'_>| {
            LateRequest {
                scope,
                wanted,
                patterns: &[],
            }
            .copy()
        };
        let text = copy(&wanted);
        assert!(text.contains("m.seq >= 3 and m.seq <= 9 and not"), "{text}");
        assert!(
            text.contains("pg_visible_in_snapshot(m.xid, '9:9:')"),
            "{text}"
        );
        wanted.since = None;
        assert!(!copy(&wanted).contains("pg_visible"), "nothing is known");
    }
}
