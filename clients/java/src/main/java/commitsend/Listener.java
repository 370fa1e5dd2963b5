package commitsend;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.time.Duration;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Consumer;
import javax.sql.DataSource;

/** Receives the relay's notifications for the consumers of one data source, outside its pool. */
final class Listener {
  private static final String LISTEN = "listen outbox_inbox";

  // A silently dropped connection is found after the sum of these two.
  private static final int PING_MILLIS = 15_000;
  private static final int TIMEOUT_MILLIS = 10_000;

  // Consumers poll between two attempts to connect, so a longer backoff costs only latency.
  private static final Duration BACKOFF_MIN = Duration.ofSeconds(1);
  private static final Duration BACKOFF_MAX = Duration.ofSeconds(30);

  private static final Duration GIVE_WAY = Duration.ofMinutes(5);
  private static final int PROBE_MILLIS = 2000;

  private static final String HINT =
      ". Hint: for lower latency, pass an unpooled DataSource that connects directly to listen()";

  /** It also guards each change of a listener's subscribers, and {@link #listening}. */
  private static final Map<DataSource, Listener> ALL = new IdentityHashMap<>();

  /** Sends a notification on another connection than the listener's. */
  interface Notifier {
    void send(String channel) throws SQLException;
  }

  /**
   * {@code wake} receives whether the listener listens: at each change and notification. {@code
   * notifier} is null unless the application has chosen the data source for listening.
   */
  record Subscriber(
      String payload,
      Consumer<Boolean> wake,
      Consumer<String> log,
      Consumer<String> warn,
      Notifier notifier) {
    Subscriber(String payload, Consumer<Boolean> wake, Consumer<String> log) {
      this(payload, wake, log, log, null);
    }
  }

  private final DataSource source;
  private final List<Subscriber> subscribers = new CopyOnWriteArrayList<>();
  private final Thread thread = new Thread(this::run, "commitsend-listener");
  private volatile Connection connection;
  private volatile boolean givesWay;
  private boolean listening;

  private Listener(DataSource source) {
    this.source = source;
    thread.setDaemon(true);
  }

  /** Wakes the queue until the consumer stops, if its database and options allow that. */
  static void start(State state, Queue queue) {
    Settings settings = state.settings;
    ConsumerDatabase database = state.database;
    if (!settings.listens() || state.hasBroker || !database.onPostgres) {
      return;
    }
    DataSource source = sourceOf(settings);
    if (source == null) {
      settings.info("polls its queue, because it cannot connect outside its pool" + HINT);
      return;
    }
    String payload = settings.inbox().schema.name + " " + settings.inbox().consumer;
    Notifier notifier = settings.listenOn() == null ? null : channel -> notify(database, channel);
    state.stop.whenSet(
        subscribe(
            source,
            new Subscriber(payload, queue::wake, settings::info, settings::warn, notifier)));
  }

  /**
   * Frees the connection of this consumer's listener for a while, because handlers need it more.
   */
  static void giveWay(Settings settings) {
    DataSource source = sourceOf(settings);
    Listener listener;
    synchronized (ALL) {
      listener = ALL.get(source);
      if (listener == null || !listener.setListening(false)) {
        return;
      }
      listener.givesWay = true;
    }
    listener.abort();
    settings.warn(
        "the database has no connection to spare, so the consumer closes its listener and polls for %d minutes. Hint: allow one more connection, or set listen(false)"
            .formatted(GIVE_WAY.toMinutes()));
  }

  private static DataSource sourceOf(Settings settings) {
    return settings.listenOn() != null
        ? settings.listenOn()
        : Unpooled.find(settings.inbox().transactions.monitoredPool());
  }

  private static void notify(ConsumerDatabase database, String channel) throws SQLException {
    database.query(tx -> {
      try (var statement = tx.prepareStatement("select pg_catalog.pg_notify(?, '')")) {
        statement.setString(1, channel);
        return statement.execute();
      }
    });
  }

  /** Connects in the background, and returns the action that ends the subscription. */
  static Runnable subscribe(DataSource source, Subscriber subscriber) {
    synchronized (ALL) {
      Listener listener = ALL.computeIfAbsent(source, Listener::new);
      listener.subscribers.add(subscriber);
      if (listener.subscribers.size() == 1) {
        listener.thread.start();
      } else if (listener.listening) {
        subscriber.wake.accept(true);
      }
      return () -> listener.unsubscribe(subscriber);
    }
  }

  private void unsubscribe(Subscriber subscriber) {
    synchronized (ALL) {
      if (!subscribers.remove(subscriber) || !subscribers.isEmpty()) {
        return;
      }
      ALL.remove(source);
    }
    thread.interrupt();
    abort();
  }

  private void run() {
    for (int failures = 1; !subscribers.isEmpty(); failures++) {
      try (Connection opened = Unpooled.connect(source)) {
        connection = opened;
        listen();
        return;
      } catch (SQLException | ReflectiveOperationException | RuntimeException e) {
        failures = setListening(false) ? 1 : failures;
        if (failures == 1 && !givesWay) {
          // A driver's error can quote the URL with its password.
          String error = Errors.describe(e).replaceAll("(?s)jdbc:.*", "jdbc:...");
          log("cannot listen for notifications, and polls until it has reconnected: " + error);
        }
      }
      try {
        Thread.sleep(
            (givesWay ? GIVE_WAY : Backoff.delay(BACKOFF_MIN, BACKOFF_MAX, failures)).toMillis());
        givesWay = false;
      } catch (InterruptedException unsubscribed) {
        return;
      }
    }
  }

  /** Returns normally only if there is no reason to reconnect. */
  private void listen() throws SQLException, ReflectiveOperationException {
    try (var statement = connection.createStatement()) {
      connection.setNetworkTimeout(Runnable::run, TIMEOUT_MILLIS);
      connection.setAutoCommit(true);
      if (!canListen(statement)) {
        return;
      }
      for (boolean received = false; !subscribers.isEmpty(); received = receive()) {
        if (!received) {
          // Repeating it checks the connection, and shows its purpose in pg_stat_activity.
          statement.execute(LISTEN);
          setListening(true);
        }
      }
    } finally {
      abort();
    }
  }

  /** A proxy that replaces the process id may still give each client a session of its own. */
  private boolean passesProbe(Statement statement, Notifier notifier) throws SQLException {
    String channel = "outbox_probe_" + UUID.randomUUID().toString().replace("-", "");
    statement.execute("listen " + channel);
    notifier.send(channel);
    boolean arrived =
        Drivers.POSTGRES_NOTIFICATIONS.call(connection, PROBE_MILLIS) instanceof Object[] all
            && all.length > 0;
    statement.execute("unlisten " + channel);
    return arrived;
  }

  /** Logs why it returns false. */
  private boolean canListen(Statement statement) throws SQLException {
    boolean postgres = Drivers.isPostgres(connection);
    if (postgres && !Drivers.isBehindPooler(connection)) {
      return true;
    }
    Notifier notifier =
        subscribers.stream()
            .map(Subscriber::notifier)
            .filter(Objects::nonNull)
            .findFirst()
            .orElse(null);
    if (!postgres || notifier == null) {
      log("polls its queue, because the connection leads to a pooler or not to PostgreSQL" + HINT);
      return false;
    }
    if (passesProbe(statement, notifier)) {
      return true;
    }
    String text =
        "polls its queue, because no notification arrives on the connection for listen(), as behind"
            + " a pooler"
            + HINT;
    subscribers.forEach(subscriber -> subscriber.warn.accept(text));
    return false;
  }

  /** Returns false after a silence. */
  private boolean receive() throws SQLException, ReflectiveOperationException {
    if (!(Drivers.POSTGRES_NOTIFICATIONS.call(connection, PING_MILLIS) instanceof Object[] all)) {
      return false;
    }
    for (Object notification : all) {
      Object payload =
          all.getClass().componentType().getMethod("getParameter").invoke(notification);
      for (Subscriber subscriber : subscribers) {
        if (subscriber.payload.equals(payload)) {
          subscriber.wake.accept(true);
        }
      }
    }
    return all.length > 0;
  }

  /** Returns whether that is a change. */
  private boolean setListening(boolean value) {
    synchronized (ALL) {
      if (listening == value || value && givesWay) {
        return false;
      }
      listening = value;
      subscribers.forEach(subscriber -> subscriber.wake.accept(value));
      return true;
    }
  }

  /** Unlike {@code close}, this ends a blocked read, and never leaves a LISTEN in a pool. */
  private void abort() {
    try {
      if (connection != null) {
        connection.abort(Runnable::run);
      }
    } catch (SQLException alreadyClosed) {
      // A pool's wrapper rejects every call then.
    }
  }

  private void log(String text) {
    subscribers.forEach(subscriber -> subscriber.log.accept(text));
  }
}
