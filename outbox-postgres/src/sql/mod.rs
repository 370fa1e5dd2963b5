//! The statements, one file each, with the schema's name put in once.
//!
//! Each file's header names its callers, its locks and its indexes. A test prepares every file
//! against a migrated database.

mod stateless;

use sqlx::postgres::PgArguments;
use sqlx::query::Query;
use sqlx::{AssertSqlSafe, Postgres, SqlSafeStr, SqlStr};

pub(crate) use stateless::Stateless;

/// One of the files below `sql/`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Statement(usize);

macro_rules! statements {
    ($($name:ident = $file:literal;)*) => {
        /// Name and text of every file, with `{schema}` where the schema goes.
        #[doc(hidden)]
        pub const STATEMENTS: &[(&str, &str)] =
            &[$(($file, include_str!(concat!($file, ".sql")))),*];

        /// Numbers the files.
        #[allow(non_camel_case_types, clippy::upper_case_acronyms)]
        enum Index { $($name),* }

        $(pub(crate) const $name: Statement = Statement(Index::$name as usize);)*
    };
}

statements! {
    CHECK = "check";
    LINKED = "linked";
    SUBSCRIBED = "subscribed";
    IDENTITY = "identity";
    IDENTITY_LEASE = "identity_lease";
    IDENTITY_NOTE = "identity_note";
    IDENTITY_UPGRADED = "identity_upgraded";
    BEAT = "beat";
    REPORT = "report";
    FLEET_ANNOUNCE = "fleet_announce";
    FLEET_CATCH_UP = "fleet_catch_up";
    FLEET_JOIN = "fleet_join";
    FLEET_PASSED = "fleet_passed";
    FLEET_ROSTER = "fleet_roster";
    FLEET_UNCOVERED = "fleet_uncovered";
    CENSUS_OUTLINE = "census_outline";
    CENSUS_UNREAD = "census_unread";
    CENSUS_FOLLOWERS = "census_followers";
    CENSUS_RECORDS = "census_records";
    CENSUS_DUE = "census_due";
    CENSUS_AGES = "census_ages";
    CENSUS_KEYS = "census_keys";
    CENSUS_RESENT = "census_resent";
    CENSUS_REWRITTEN = "census_rewritten";
    DISK_SLICES = "disk_slices";
    DISK_FIXED = "disk_fixed";
    DISK_HOLDS = "disk_holds";
    DOCTOR_UNSENT = "doctor_unsent";
    PROTECT = "protect";
    CLAIM = "claim";
    RELEASE = "release";
    LONG_POLL = "long_poll";
    RING = "ring";
    STRANGERS = "strangers";
    TRUST = "trust";
    LEAVE = "leave";
    OPEN_ALERTS = "open_alerts";
    OPEN_ALERTS_SAVE = "open_alerts_save";
    OPEN_LEASE = "open_lease";
    COUNTER = "counter";
    OPEN_SESSION = "open_session";
    SESSION_HOLDS = "session_holds";
    OPEN_KEYS = "open_keys";
    HELD_BLOCKERS = "held_blockers";
    HELD_BLOCKER_COUNT = "held_blocker_count";
    HELD_MARKER_COUNT = "held_marker_count";
    OPEN_ROUTES = "open_routes";
    ROUTES = "routes";
    POLL = "poll";
    RECOVER = "recover";
    HOLDERS = "holders";
    FLUSHED = "flushed";
    FORCE_FLUSH = "force_flush";
    STANDBYS = "standbys";
    SETTLE = "settle";
    DUE = "due";
    EDITED = "edited";
    PARKED = "parked";
    PARKED_ROWS = "parked_rows";
    REQUESTS = "requests";
    REQUESTED = "requested";
    ENQUEUE = "enqueue";
    ENQUEUE_MANY = "enqueue_many";
    ENQUEUE_ONCE = "enqueue_once";
    TIMER_CANCEL = "timer_cancel";
    TIMER_FIRE = "timer_fire";
    TIMER_HELD = "timer_held";
    TIMER_LOCK = "timer_lock";
    TIMER_NEXT = "timer_next";
    TIMER_SET = "timer_set";
    TIMER_WAIT = "timer_wait";
    ADMIN_ADOPT_IDENTITY = "admin_adopt_identity";
    ADMIN_ADOPT_PROGRESS = "admin_adopt_progress";
    ADMIN_CANCEL = "admin_cancel";
    ADMIN_COMMITTED = "admin_committed";
    ADMIN_DECLARED = "admin_declared";
    ADMIN_DECLARED_NOW = "admin_declared_now";
    ADMIN_DECLARE_LOCK = "admin_declare_lock";
    ADMIN_DEDUP = "admin_dedup";
    ADMIN_DEDUP_RELEASE = "admin_dedup_release";
    ADMIN_DESTINATION = "admin_destination";
    ADMIN_DESTINATION_INSERT = "admin_destination_insert";
    ADMIN_DESTINATION_UPDATE = "admin_destination_update";
    ADMIN_DESTINATIONS = "admin_destinations";
    ADMIN_DUMPED = "admin_dumped";
    ADMIN_DUMPED_VERSION = "admin_dumped_version";
    ADMIN_EXCEPTIONS = "admin_exceptions";
    ADMIN_EXTENT = "admin_extent";
    ADMIN_NOT_DUE = "admin_not_due";
    ADMIN_FORMER = "admin_former";
    ADMIN_HAS_INBOX = "admin_has_inbox";
    ADMIN_HAS_VERSION = "admin_has_version";
    ADMIN_IMPORT_MOVE = "admin_import_move";
    ADMIN_IMPORT_POSITION = "admin_import_position";
    ADMIN_LAST_SEQ = "admin_last_seq";
    ADMIN_LEFT_PROGRESS = "admin_left_progress";
    ADMIN_LOG = "admin_log";
    ADMIN_LOG_NOTE = "admin_log_note";
    ADMIN_MESSAGE = "admin_message";
    ADMIN_MESSAGE_STATUSES = "admin_message_statuses";
    ADMIN_MIGRATIONS = "admin_migrations";
    ADMIN_MIGRATIONS_ADDITIVE = "admin_migrations_additive";
    ADMIN_HAND_OVER = "admin_hand_over";
    ADMIN_PAUSE = "admin_pause";
    ADMIN_PROGRESS_INSERT = "admin_progress_insert";
    ADMIN_RECOVERY = "admin_recovery";
    ADMIN_RELAYS = "admin_relays";
    ADMIN_AUDIT = "admin_audit";
    ADMIN_ACTOR = "admin_actor";
    ADMIN_AUDIT_DETAILS = "admin_audit_details";
    ADMIN_AUDIT_LETTERS = "admin_audit_letters";
    ADMIN_AUDIT_USERS = "admin_audit_users";
    ADMIN_EVENTS = "admin_events";
    ADMIN_MESSAGES = "admin_messages";
    ADMIN_SAMPLE_ADD = "admin_sample_add";
    ADMIN_SAMPLES = "admin_samples";
    ADMIN_SCAN = "admin_scan";
    ADMIN_SEQS_BETWEEN = "admin_seqs_between";
    ADMIN_EDIT = "admin_edit";
    ADMIN_RESENDS = "admin_resends";
    ADMIN_EDITS = "admin_edits";
    ADMIN_RECONCILED = "admin_reconciled";
    ADMIN_RELINK = "admin_relink";
    ADMIN_REPAIR_RECORDS = "admin_repair_records";
    ADMIN_REMOVAL = "admin_removal";
    ADMIN_REMOVE = "admin_remove";
    ADMIN_RENAME = "admin_rename";
    ADMIN_REQUEST_COVERED = "admin_request_covered";
    ADMIN_REQUEST_DEAD = "admin_request_dead";
    ADMIN_REQUEST_IDS = "admin_request_ids";
    ADMIN_REQUEST_ASKED = "admin_request_asked";
    ADMIN_REQUEST_INSERT = "admin_request_insert";
    ADMIN_REQUEST_RETRY = "admin_request_retry";
    ADMIN_REQUEST_OPEN = "admin_request_open";
    ADMIN_REQUEST_SEQS = "admin_request_seqs";
    ADMIN_REQUEST_STILL = "admin_request_still";
    ADMIN_REQUEST_TURN = "admin_request_turn";
    ADMIN_REQUEST_WINDOW = "admin_request_window";
    ADMIN_ROUTE_CLOSE = "admin_route_close";
    ADMIN_ROUTE_OPEN = "admin_route_open";
    ADMIN_ROUTES_CHANGED = "admin_routes_changed";
    ADMIN_SEQ_AT = "admin_seq_at";
    ADMIN_SERVED = "admin_served";
    ADMIN_STATUS = "admin_status";
    ADMIN_TAKE_BACK = "admin_take_back";
    ADMIN_TIMER = "admin_timer";
    ADMIN_TIMER_CANCEL = "admin_timer_cancel";
    ADMIN_TIMER_SET = "admin_timer_set";
    ADMIN_TIMERS_EARLIEST = "admin_timers_earliest";
    ADMIN_TIMERS_NAMED = "admin_timers_named";
    ADMIN_TIMERS_SUMMARY = "admin_timers_summary";
    ADMIN_UNROUTED = "admin_unrouted";
    ADMIN_UNROUTED_COVERED = "admin_unrouted_covered";
    ADMIN_UNROUTED_FORGET = "admin_unrouted_forget";
    ADMIN_UNROUTED_RESEND = "admin_unrouted_resend";
    DOCTOR_DEAD_TUPLES = "doctor_dead_tuples";
    DOCTOR_ENCODING = "doctor_encoding";
    DOCTOR_REPLICATION = "doctor_replication";
    DOCTOR_SKIPPED = "doctor_skipped";
    DOCTOR_GAPS = "doctor_gaps";
    DOCTOR_HORIZON = "doctor_horizon";
    DOCTOR_KEYS = "doctor_keys";
    DOCTOR_PARTITIONS = "doctor_partitions";
    DOCTOR_PROGRESS = "doctor_progress";
    DOCTOR_RECORDS = "doctor_records";
    DOCTOR_STRUCTURE = "doctor_structure";
    DOCTOR_ROLES = "doctor_roles";
    DOCTOR_SEQUENCE = "doctor_sequence";
    DOCTOR_SERVER = "doctor_server";
    DOCTOR_VACUUM_OFF = "doctor_vacuum_off";
    GIVE_RIGHTS = "give_rights";
    MAINTAIN_ADVANCE = "maintain_advance";
    MAINTAIN_ATTACH = "maintain_attach";
    MAINTAIN_DECIDE = "maintain_decide";
    MAINTAIN_DECIDES = "maintain_decides";
    MAINTAIN_DEDUP = "maintain_dedup";
    MAINTAIN_DEFAULT_ROWS = "maintain_default_rows";
    MAINTAIN_DROP = "maintain_drop";
    MAINTAIN_EMPTY = "maintain_empty";
    MAINTAIN_KEYS = "maintain_keys";
    MAINTAIN_ROTATE = "maintain_rotate";
    MAINTAIN_SWEEP = "maintain_sweep";
    PREPARE = "prepare";
    PREPARED_CLAIM = "prepared_claim";
    PREPARED_DECIDE = "prepared_decide";
    PREPARED_PUT_OFF = "prepared_put_off";
    PREPARED_UNDECIDED = "prepared_undecided";
    VISIT_PROGRESS = "visit_progress";
    VISITORS = "visitors";
}

/// Every statement for one schema. Cloning a statement's text is cheap.
#[derive(Clone, Debug)]
pub(crate) struct Statements {
    texts: Vec<SqlStr>,
    /// Whether connections must not keep them prepared.
    stateless: Stateless,
}

impl Statements {
    /// Puts `schema` into every file.
    pub(crate) fn new(schema: &str) -> Self {
        Self {
            texts: STATEMENTS
                .iter()
                .map(|(_, text)| in_schema(text, schema))
                .collect(),
            stateless: Stateless::default(),
        }
    }

    /// Keeps no statement prepared, because a transaction-mode pooler may run the next transaction
    /// on another backend.
    pub(crate) fn unprepared(self) -> Self {
        self.stateless.set();
        self
    }

    pub(crate) fn stateless(&self) -> &Stateless {
        &self.stateless
    }

    /// One statement, ready for its arguments.
    pub(crate) fn query(&self, statement: Statement) -> Query<'static, Postgres, PgArguments> {
        sqlx::query(self.get(statement)).persistent(!self.stateless.get())
    }

    /// The text of one statement.
    pub(crate) fn get(&self, statement: Statement) -> SqlStr {
        self.texts[statement.0].clone()
    }
}

/// Returns one statement for one schema, for callers that have no [`Statements`].
pub(crate) fn once(statement: Statement, schema: &str) -> Query<'static, Postgres, PgArguments> {
    sqlx::query(text(statement, schema)).persistent(false)
}

/// The text of one statement for one schema.
pub(crate) fn text(statement: Statement, schema: &str) -> SqlStr {
    in_schema(STATEMENTS[statement.0].1, schema)
}

/// Returns one statement with `literals` in place of `$1`, `$2` and so on.
pub(crate) fn with_literals(statement: Statement, schema: &str, literals: &[String]) -> String {
    // In one pass, because a literal or the schema may contain what looks like a placeholder.
    let mut filled = String::new();
    for piece in body(STATEMENTS[statement.0].1).split('$') {
        let rest = piece.trim_start_matches(|c: char| c.is_ascii_digit());
        if let Ok(number) = piece[..piece.len() - rest.len()].parse::<usize>() {
            filled.push_str(&literals[number - 1]);
        }
        filled.push_str(&outbox_migrations::in_schema(rest, schema));
    }
    filled
}

fn in_schema(text: &str, schema: &str) -> SqlStr {
    AssertSqlSafe(outbox_migrations::in_schema(&body(text), schema)).into_sql_str()
}

/// Removes the comments, which the server does not need.
fn body(text: &str) -> String {
    let lines: Vec<&str> = text
        .lines()
        .filter(|line| !line.trim_start().starts_with("--"))
        .collect();
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_statement_says_who_calls_it_and_names_its_schema() {
        for (name, text) in STATEMENTS {
            assert!(text.starts_with("-- Caller: "), "{name} has no header");
            let filled = in_schema(text, "my schema");
            assert!(
                !filled.as_str().contains("{schema"),
                "{name} has an unknown placeholder"
            );
            assert!(
                !filled.as_str().contains(';'),
                "{name} is more than one statement"
            );
        }
    }

    #[test]
    fn literals_and_schemas_that_look_like_placeholders_stay_as_they_are() {
        let literals = ["'$2{schema}'".to_owned(), "'b'".to_owned()];
        let text = with_literals(SESSION_HOLDS, "$1", &literals);
        assert!(text.contains("from \"$1\".session"), "{text}");
        assert!(text.contains("= '$2{schema}' and token = 'b'"), "{text}");
    }

    #[test]
    fn statements_are_numbered_as_listed() {
        assert_eq!(STATEMENTS[SETTLE.0].0, "settle");
        assert_eq!(STATEMENTS[ENQUEUE_MANY.0].0, "enqueue_many");
    }
}
