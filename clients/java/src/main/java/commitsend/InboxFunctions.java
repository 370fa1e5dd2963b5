package commitsend;

import java.sql.Blob;
import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.UUID;
import java.util.function.IntUnaryOperator;
import java.util.function.Supplier;
import java.util.stream.Collectors;

/**
 * Calls the SQL functions that make a consumer's decisions, or MySQL's procedures for them. It is
 * the only class that knows what an older schema lacks.
 */
final class InboxFunctions {
  /** The topic is part of an index, whose entries have a limited size. */
  private static final int TOPIC_MAX = 255;

  /** MySQL adds a prefix, and cuts at 4,096 bytes even inside a character. */
  private static final int ERROR_BYTES_MAX = 3900;

  /** From this size on, MySQL claims a batch faster with the procedure for recorded ones. */
  private static final int MYSQL_SET_MIN = 4;

  private static final String ENDED = "the handler ended its transaction";

  /** One verdict for each message, and the ticket of the transaction. */
  record Claim(List<Verdict> verdicts, String ticket) {}

  /** The result of {@code inbox_requeue}. */
  record Deferred(String outcome, int attempts, String error) {}

  /** A row of the queue. The message lacks the fields that are in {@code envelope}. */
  record QueueRow(
      String reference, int attempts, boolean alone, Envelope message, byte[] envelope) {}

  /** A function and the statement that calls it on PostgreSQL. */
  private record Function(String name, String sql) {
    static Function of(String name, String types) {
      String parameters =
          Arrays.stream(types.split(" ")).map(t -> "?::" + t).collect(Collectors.joining(", "));
      return new Function(name, "select * from {schema}." + name + "(" + parameters + ")");
    }

    /** PostgreSQL then commits in the same round trip. */
    Function andCommit() {
      return new Function(name, sql + "; commit");
    }
  }

  private static final Function CHECK = Function.of("inbox_check", "text");
  private static final Function IDENTIFY = Function.of("inbox_identify", "text uuid bigint");
  private static final Function START = Function.of("inbox_start", "text text uuid boolean");
  private static final Function CLAIM = Function.of("inbox_claim", "text text int boolean bigint");
  private static final Function RECORD = Function.of("inbox_record", "text text uuid int boolean");
  private static final Function CLAIM_RECORDED =
      Function.of("inbox_claim_recorded", "text text int bigint");
  private static final Function PEEK = Function.of("inbox_peek", "text text int boolean");
  private static final Function DRAINING = Function.of("inbox_draining", "text text");

  /** On PostgreSQL, the handler may have set a role that cannot call the function. */
  private static final Function VERIFY =
      new Function(
          "inbox_verify",
          "select (case pg_catalog.pg_current_xact_id_if_assigned()::text when ?::text then '1'"
              + " else '%s' end)::int".formatted(ENDED));

  private static final Function VERIFY_AND_COMMIT = VERIFY.andCommit();
  private static final Function DEFER =
      Function.of(
          "inbox_defer",
          "text text text int bigint bytea bytea text text::jsonb bytea bigint int text bigint"
              + " text int int boolean");
  private static final Function REQUEUE =
      Function.of(
          "inbox_requeue",
          "text text text int bigint bytea bytea text text::jsonb bytea bigint int text bigint"
              + " text int boolean boolean");
  private static final Function FETCH = Function.of("inbox_fetch", "text uuid text int");
  private static final Function FETCH_LANES =
      Function.of("inbox_fetch_lanes", "text uuid text int int");
  private static final Function DUE = Function.of("inbox_due", "text");
  private static final Function HEARTBEAT = Function.of("inbox_heartbeat", "text text text bigint");
  private static final Function RUN_HEARTBEAT =
      Function.of("inbox_run_heartbeat", "text text uuid text bigint bigint");
  private static final Function REPORT =
      Function.of("report_consumer", "text text::timestamptz bigint text");
  private static final Function RUN_REPORT = Function.of("inbox_run_report", "text uuid text");
  private static final Function RECORD_FAILURE =
      Function.of("inbox_record_failure", "text uuid text text");
  private static final Function PRUNE = Function.of("prune_inbox", "text text::interval int");

  /** The schema has {@code inbox_fetch} and {@code inbox_requeue}, and the login may call them. */
  volatile boolean hasQueue;

  /** The same for {@code inbox_fetch_lanes} and the functions that came with it. */
  volatile boolean hasRuns;

  private final Settings settings;
  private final String consumer;
  private final String run = UUID.randomUUID().toString().replace("-", "");

  InboxFunctions(Settings settings) {
    this.settings = settings;
    consumer = settings.inbox().consumer;
  }

  /**
   * Learns what the schema has. On an older one, the consumer stops if it cannot work, or warns.
   */
  void adaptToSchema(State state) throws SQLException {
    ConsumerDatabase database = state.database;
    hasQueue = database.canCall(tx -> fetch(tx, Set.of(), 0));
    hasRuns =
        hasQueue && database.canCall(tx -> fetchWith(tx, FETCH_LANES, consumer, run, "", 0, 1));
    if (hasQueue) {
      database.checkIsolation();
    }
    if (hasRuns) {
      return;
    }
    String problem =
        (hasQueue ? "inbox_fetch_lanes" : "inbox_fetch")
            + " is missing from the schema, or this login may not call it";
    String hint = ". Hint: run outbox migrate, then restart the consumer";
    if (!settings.transactional() || !hasQueue && !state.hasBroker) {
      state.stop.fail(new IllegalStateException(problem + hint));
    } else if (hasQueue) {
      settings.warn(problem + ", so a restart can count against a message" + hint);
    } else {
      settings.warn(problem + ", so many failing keys can stall the others" + hint);
    }
  }

  /** Fails unless a message could be applied now. Returns a warning, or null. */
  String check(Connection tx) throws SQLException {
    return value(tx, CHECK, consumer);
  }

  /** Records an attempt and returns nothing, or returns each job's limit if one is stricter. */
  int[] record(Connection tx, List<Job> jobs) throws SQLException {
    Job first = jobs.get(0);
    String references = references(tx, jobs);
    String limits =
        hasRuns
            ? value(tx, RECORD, consumer, references, run, first.suspectLimit, first.alone)
            : call(tx, START, rows -> "", consumer, references, run, first.alone);
    return limits.isEmpty()
        ? new int[0]
        : Arrays.stream(limits.split(",")).mapToInt(Integer::parseInt).toArray();
  }

  /** Returns the verdicts that a claim would return now. */
  List<Verdict> peek(Connection tx, List<Job> jobs) throws SQLException {
    Job first = jobs.get(0);
    return Verdict.parse(
        value(tx, PEEK, consumer, references(tx, jobs), first.attempts, first.recorded));
  }

  /**
   * Returns a digit for each job, which is 1 if its key's messages in the queue can run. Returns
   * null if the schema cannot tell.
   */
  String draining(Connection tx, List<Job> jobs) throws SQLException {
    return hasRuns ? value(tx, DRAINING, consumer, references(tx, jobs)) : null;
  }

  Claim claim(Connection tx, List<Job> jobs) throws SQLException {
    long timeout = Backoff.millis(settings.handlerTimeout());
    Job first = jobs.get(0);
    String references = references(tx, jobs);
    String result =
        hasRuns && (first.recorded || jobs.size() >= MYSQL_SET_MIN && MySql.is(tx))
            ? value(tx, CLAIM_RECORDED, consumer, references, first.attempts, timeout)
            : value(tx, CLAIM, consumer, references, first.attempts, first.recorded, timeout);
    return new Claim(
        Verdict.parse(result.substring(0, jobs.size())), result.substring(jobs.size() + 1));
  }

  /** With {@code commit}, which only PostgreSQL supports, it commits in the same round trip. */
  void verify(Connection tx, String ticket, boolean commit) throws SQLException {
    try {
      call(tx, commit ? VERIFY_AND_COMMIT : VERIFY, rows -> null, ticket);
    } catch (SQLException e) {
      // A deferred trigger can fail the commit with the same SQLSTATE.
      boolean ended = "22P02".equals(e.getSQLState()) && e.getMessage().contains(ENDED);
      throw ended ? new SQLException(ENDED, "2D000") : e;
    }
  }

  /** Returns what to store if a failed attempt of this job turns out to have committed. */
  Deferral afterSuspectedCommit(Job job, Deferral failure) {
    // The verdict for a job from the queue is the same if it only waits behind another message.
    return job.deferred() && hasQueue ? failure.withoutAttempt(Duration.ZERO) : failure;
  }

  /** Lets an attempt's jobs wait without using an attempt. A null delay grows with the outage. */
  void postpone(Attempt attempt, Deferral failure, Duration delay) {
    if (hasQueue) {
      Deferral wait = failure.withoutAttempt(delay);
      attempt.handled.forEach(job -> job.deferral = wait);
      return;
    }
    for (Job job : attempt.jobs) {
      if (delay == null) {
        job.awaitDependency();
      } else {
        job.pause = delay;
      }
    }
  }

  /** Returns whether one transaction may pass several jobs of a lane to {@link #defer}. */
  boolean defersTogether(Connection tx) throws SQLException {
    return hasRuns && !MySql.is(tx);
  }

  /** With {@code ascii}, the dead letter's text suits a database with any encoding. */
  Deferred defer(Connection tx, Job job, boolean ascii) throws SQLException {
    IntUnaryOperator storable = storable(ascii);
    Envelope message = job.envelope;
    Duration retry = job.deferral.retry();
    var headers = new LinkedHashMap<String, String>();
    message.headers.forEach((name, value) ->
        headers.put(
            clean(name, Integer.MAX_VALUE, storable), clean(value, Integer.MAX_VALUE, storable)));
    Schema.Reader<Deferred> reader =
        row -> {
          row.next();
          return new Deferred(text(row, 1), row.getInt(2), text(row, 3));
        };
    return call(
        tx,
        hasQueue ? REQUEUE : DEFER,
        reader,
        consumer,
        references(tx, List.of(job)),
        clean(message.topic, TOPIC_MAX, storable),
        message.partition,
        message.offset,
        message.key,
        message.payload,
        clean(message.contentType, Integer.MAX_VALUE, storable),
        Json.write(headers),
        StoredEnvelope.write(message),
        message.boundedTime().toEpochMilli(),
        job.attempts,
        LogText.cut(clean(job.deferral.error(), ERROR_BYTES_MAX, storable), ERROR_BYTES_MAX),
        retry == null ? null : retry.toMillis(),
        job.deferral.ticket(),
        settings.maxAttempts(),
        hasQueue ? (Object) job.deferral.usesAttempt() : (Object) settings.maxPending(),
        settings.onDead() == OnDead.BLOCK_KEY);
  }

  /** Stores the type and the stack trace of a job that {@link #defer} has stored with an error. */
  void recordFailure(Connection tx, Job job, boolean ascii) throws SQLException {
    if (!hasRuns) {
      return;
    }
    String id = job.envelope.id.toString().replace("-", "");
    String type = clean(Activity.typeOf(job.envelope), Integer.MAX_VALUE, storable(ascii));
    String trace =
        clean(StackTraces.print(job.deferral.cause()), Integer.MAX_VALUE, storable(ascii));
    call(tx, RECORD_FAILURE, rows -> null, consumer, id, type, trace);
  }

  /** This must be the transaction's last statement. */
  List<QueueRow> fetch(Connection tx, Set<String> held, int maxRows) throws SQLException {
    return fetchWith(tx, FETCH, consumer, run, String.join("", held), maxRows);
  }

  /** Like {@link #fetch}, with a limit for each lane if the schema supports that. */
  List<QueueRow> fetchLanes(Connection tx, Set<String> held, int maxRows, int laneRows)
      throws SQLException {
    if (!hasQueue) {
      return maxRows == 0 ? List.of() : call(tx, DUE, InboxFunctions::readQueueRows, consumer);
    }
    return hasRuns
        ? fetchWith(tx, FETCH_LANES, consumer, run, String.join("", held), maxRows, laneRows)
        : fetch(tx, held, maxRows);
  }

  /** Returns the size of the largest batch that a fetched row may join. */
  int batchLimit(QueueRow row) {
    return row.attempts() > 0 || row.alone() || !hasQueue ? 1 : Integer.MAX_VALUE;
  }

  /** Returns whether a fetch with this result should be followed by another at once. */
  boolean mayHaveMore(int asked, int returned) {
    return hasQueue && returned * 4 >= asked;
  }

  /** Gives back the fetched jobs that have waited too long, if a lease keeps them from others. */
  void giveBack(Scheduler scheduler) {
    if (hasQueue) {
      scheduler.giveBack();
    }
  }

  /** Starts a listener, if the relay's appends send notifications. */
  void listen(Runnable start) {
    if (hasRuns) {
      start.run();
    }
  }

  /** Returns whether {@link #heartbeat} can record this event. */
  boolean acceptsEvent(String event) {
    return hasRuns || !event.equals("stopping");
  }

  /** Returns whether a process of the consumer crashed lately. */
  boolean heartbeat(Connection tx, String event, long lost) throws SQLException {
    Schema.Reader<Boolean> careful = row -> row.next() && row.getBoolean(1);
    long interval = Math.max(1, Backoff.millis(settings.reportInterval()));
    return hasRuns
        ? call(
            tx, RUN_HEARTBEAT, careful, consumer, settings.instance(), run, event, lost, interval)
        : call(tx, HEARTBEAT, careful, consumer, settings.instance(), event, lost);
  }

  /** Both the report and the response are JSON. Returns null if the schema takes no report. */
  String runReport(Connection tx, Supplier<String> report) throws SQLException {
    return hasRuns ? value(tx, RUN_REPORT, consumer, run, report.get()) : null;
  }

  void report(Connection tx, Instant oldest, Long waiting) throws SQLException {
    Object[] values = {consumer, Objects.toString(oldest, null), waiting, settings.instance()};
    // MySQL's procedure also takes two rates, which stay null.
    call(tx, REPORT, rows -> null, MySql.is(tx) ? Arrays.copyOf(values, 6) : values);
  }

  /** MySQL's procedure runs its own transaction, so this must be the first statement. */
  long prune(Connection tx, Duration age, int limit) throws SQLException {
    Object older = MySql.is(tx) ? age.getSeconds() + age.getNano() / 1e9 : age.toString();
    return Long.parseLong(value(tx, PRUNE, consumer, older, limit));
  }

  private List<QueueRow> fetchWith(Connection tx, Function fetch, Object... values)
      throws SQLException {
    // A framework must run its own commit.
    boolean commit = settings.inbox().transactions instanceof JdbcTransactions;
    return call(tx, commit ? fetch.andCommit() : fetch, InboxFunctions::readQueueRows, values);
  }

  private static List<QueueRow> readQueueRows(ResultSet rows) throws SQLException {
    var due = new ArrayList<QueueRow>();
    while (rows != null && rows.next()) {
      String reference = text(rows, 1);
      var message = new Envelope(new LinkedHashMap<>(), null, rows.getBytes(7), "", null);
      message.id = References.id(reference);
      message.partition = rows.getInt(4);
      message.offset = rows.getLong(5);
      message.key = rows.getBytes(6);
      due.add(
          new QueueRow(reference, rows.getInt(2), rows.getBoolean(3), message, rows.getBytes(8)));
    }
    return due;
  }

  /** An id that is derived from a Kafka position is checked before its first use. */
  private String references(Connection tx, List<Job> jobs) throws SQLException {
    var references = new StringBuilder();
    for (Job job : jobs) {
      Envelope message = job.envelope;
      if (message.positionTime >= 0) {
        message.id = Ids.parse(value(tx, IDENTIFY, consumer, message.id, message.positionTime));
        message.positionTime = -1;
      }
      references.append(job.reference(consumer));
    }
    return references.toString();
  }

  private String value(Connection tx, Function function, Object... values) throws SQLException {
    return call(tx, function, row -> row.next() ? text(row, 1) : null, values);
  }

  private <T> T call(Connection tx, Function function, Schema.Reader<T> reader, Object... values)
      throws SQLException {
    return MySql.is(tx)
        ? MySql.read(tx, function.name, reader, values)
        : settings.inbox().schema.query(tx, function.sql, "outbox_writer", reader, values);
  }

  /** MySQL returns some text as bytes. */
  private static String text(ResultSet row, int column) throws SQLException {
    Object value = row.getObject(column);
    if (value instanceof Blob) {
      value = row.getBytes(column);
    }
    return value instanceof byte[] bytes ? Envelope.text(bytes) : Objects.toString(value, null);
  }

  private static IntUnaryOperator storable(boolean ascii) {
    return ascii ? c -> c > 0 && c < 128 ? c : '?' : c -> Checks.isStorable(c) ? c : 0xfffd;
  }

  private static String clean(String text, int limit, IntUnaryOperator storable) {
    if (text == null) {
      return null;
    }
    int[] points = text.codePoints().limit(limit).map(storable).toArray();
    return new String(points, 0, points.length);
  }
}
