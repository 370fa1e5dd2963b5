import com.zaxxer.hikari.HikariDataSource;
import commitsend.ConsumerException;
import commitsend.ConsumerHealth;
import commitsend.Delivery;
import commitsend.EventHandlers;
import commitsend.Inbox;
import commitsend.InboxConsumer;
import commitsend.JdbcUrl;
import commitsend.KafkaSource;
import commitsend.Message;
import commitsend.MessageHandler;
import commitsend.OnDead;
import commitsend.OnUnknownType;
import commitsend.Outbox;
import commitsend.PermanentException;
import commitsend.RabbitMqSource;
import commitsend.ReceivedMessage;
import commitsend.RetryAfterException;
import commitsend.Source;
import commitsend.UnavailableException;
import io.micrometer.core.instrument.Counter;
import io.micrometer.core.instrument.simple.SimpleMeterRegistry;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.regex.Pattern;
import org.postgresql.ds.PGSimpleDataSource;

/** The consumer that the shared scenarios run. It uses only the public API. */
final class Driver {
  private static final String DATABASE_URL = System.getenv("DATABASE_URL");
  private static final boolean ON_MYSQL = DATABASE_URL.startsWith("mysql:");
  private static final String TRANSACTION = System.getenv("TRANSACTION");
  private static final boolean IN_BATCHES = System.getenv("BATCH_SIZE") != null;

  // Loading a JSON library would slow down each of the scenarios' many starts.
  private static final Pattern SLEEP = Pattern.compile("\"sleep_ms\": ?(\\d+)");
  private static final Pattern WAIT_FOR = Pattern.compile("\"wait_for\": ?\"([^\"]+)\"");

  /** For handlers that open no transaction. It connects at its first use. */
  private static final HikariDataSource OWN_POOL = pool(2);

  private Driver() {}

  public static void main(String[] arguments) throws InterruptedException {
    var registry = new SimpleMeterRegistry();
    InboxConsumer consumer = start(builder().meterRegistry(registry));
    Runnable shutDown =
        () -> {
          consumer.close();
          for (var meter : registry.getMeters()) {
            if (meter instanceof Counter counter) {
              System.out.println("metric " + counter.getId().getName() + " " + counter.count());
            }
          }
          // The JVM would exit with code 143 after SIGTERM.
          Runtime.getRuntime().halt(0);
        };
    Runtime.getRuntime().addShutdownHook(new Thread(shutDown));
    for (ConsumerHealth shown = null; shown != ConsumerHealth.STOPPED; Thread.sleep(50)) {
      ConsumerHealth health = consumer.health();
      if (health != shown) {
        System.out.println("health " + health);
        shown = health;
      }
    }
    try {
      consumer.await();
    } catch (ConsumerException e) {
      System.err.println(e.getMessage());
      Runtime.getRuntime().halt(1);
    }
  }

  private static InboxConsumer start(InboxConsumer.Builder builder) {
    MessageHandler begin = byType((message, tx) -> begin(message));
    if (TRANSACTION == null) {
      return IN_BATCHES
          ? builder.startBatch((messages, tx) -> handle(begin, messages, tx))
          : builder.start((message, tx) -> handle(begin, List.of(message), tx));
    }
    return IN_BATCHES
        ? builder.startBatchWithoutTransaction(
            (messages, delivery) -> deliver(begin, messages, delivery))
        : builder.startWithoutTransaction(
            (message, delivery) -> deliver(begin, List.of(message), delivery));
  }

  private static MessageHandler byType(MessageHandler handler) {
    if (System.getenv("TYPES") == null) {
      return handler;
    }
    var table = new EventHandlers();
    for (String type : System.getenv("TYPES").split(",")) {
      table.on(type, handler);
    }
    return table;
  }

  private static HikariDataSource pool(int size) {
    var pool = new HikariDataSource();
    pool.setJdbcUrl(ON_MYSQL ? "jdbc:" + DATABASE_URL : JdbcUrl.from(DATABASE_URL));
    pool.setMaximumPoolSize(size);
    pool.setMinimumIdle(0);
    return pool;
  }

  private static InboxConsumer.Builder builder() {
    int shared = System.getenv("CONNECTIONS") == null ? 8 : number("CONNECTIONS");
    var pool = pool((TRANSACTION == null ? number("WORKERS") : shared) + 2);
    if (System.getenv("POOL_SIZE") != null) {
      pool.setMaximumPoolSize(number("POOL_SIZE"));
    }
    var builder =
        InboxConsumer.builder(new Inbox(System.getenv("CONSUMER"), pool), source())
            .workers(number("WORKERS"))
            .maxAttempts(number("MAX_ATTEMPTS"))
            .maxPending(number("MAX_PENDING"))
            .onDead(OnDead.valueOf(System.getenv("ON_DEAD").toUpperCase(Locale.ROOT)))
            .initialBackoff(Duration.ofMillis(number("BACKOFF_MS")))
            .maxBackoff(Duration.ofMillis(number("BACKOFF_MS")))
            .handlerTimeout(Duration.ofMillis(number("HANDLER_TIMEOUT_MS")))
            .reportInterval(Duration.ofMillis(200))
            .onDeadLetter(
                dead -> System.out.println("dead " + dead.message().id() + " " + dead.attempts()));
    if ("false".equals(System.getenv("LISTEN"))) {
      builder.listen(false);
    } else if (System.getenv("LISTEN") != null) {
      var direct = new PGSimpleDataSource();
      direct.setUrl(JdbcUrl.from(System.getenv("LISTEN")));
      builder.listen(direct);
    }
    if (System.getenv("ID_HEADER") != null) {
      builder.idHeader(System.getenv("ID_HEADER"));
    }
    if (System.getenv("INSTANCE") != null) {
      builder.instance(System.getenv("INSTANCE"));
    }
    if (IN_BATCHES) {
      builder.batchSize(number("BATCH_SIZE"));
    }
    if (System.getenv("CONNECTIONS") != null) {
      builder.connections(number("CONNECTIONS"));
    }
    if (System.getenv("SHUTDOWN_TIMEOUT_MS") != null) {
      builder.shutdownTimeout(Duration.ofMillis(number("SHUTDOWN_TIMEOUT_MS")));
    }
    if (System.getenv("ON_UNKNOWN_TYPE") != null) {
      builder.onUnknownType(
          OnUnknownType.valueOf(System.getenv("ON_UNKNOWN_TYPE").toUpperCase(Locale.ROOT)));
    }
    return builder;
  }

  private static int number(String variable) {
    return Integer.parseInt(System.getenv(variable));
  }

  private static Source source() {
    String url = System.getenv("BROKER_URL");
    if (url.startsWith("amqp")) {
      return RabbitMqSource.of(url, System.getenv("SOURCE"));
    }
    KafkaSource kafka =
        KafkaSource.of(url, System.getenv().getOrDefault("SOURCE", "").split(","))
            .withProperty("session.timeout.ms", 6000)
            .withProperty("heartbeat.interval.ms", 500);
    return "now".equals(System.getenv("START"))
        ? kafka.withProperty("auto.offset.reset", "latest")
        : kafka;
  }

  private static void handle(MessageHandler begin, List<ReceivedMessage> messages, Connection tx)
      throws Exception {
    announce(messages);
    for (ReceivedMessage message : messages) {
      begin.handle(message, tx);
      act(apply(message, tx), message, tx);
    }
  }

  private static void deliver(
      MessageHandler begin, List<ReceivedMessage> messages, Delivery delivery) throws Exception {
    announce(messages);
    for (ReceivedMessage message : messages) {
      begin.handle(message, null);
      if (TRANSACTION.equals("none")) {
        act(applyInAutoCommit(message), message, null);
      }
    }
    if (TRANSACTION.equals("closing")) {
      delivery.transaction(tx -> {
        for (ReceivedMessage message : messages) {
          act(apply(message, tx), message, tx);
        }
      });
    }
  }

  private static void announce(List<ReceivedMessage> messages) {
    if (IN_BATCHES) {
      System.out.println("batch " + messages.size());
    }
  }

  /** Prints the message's lines, and waits as its payload asks. */
  private static void begin(ReceivedMessage message) throws InterruptedException {
    System.out.println("type " + message.id() + " " + message.type());
    System.out.println("handler " + message.id());
    try {
      String payload = new String(message.payload(), StandardCharsets.UTF_8);
      var sleep = SLEEP.matcher(payload);
      if (sleep.find()) {
        Thread.sleep(Long.parseLong(sleep.group(1)));
      }
      var file = WAIT_FOR.matcher(payload);
      boolean waits = file.find();
      while (waits && !Files.exists(Path.of(file.group(1)))) {
        Thread.sleep(20);
      }
    } catch (InterruptedException e) {
      System.out.println("cancelled " + message.id());
      throw e;
    } finally {
      System.out.println("end " + message.id());
    }
  }

  private static String applyInAutoCommit(ReceivedMessage message) throws SQLException {
    try (Connection connection = OWN_POOL.getConnection()) {
      return apply(message, connection);
    }
  }

  private static void act(String returned, ReceivedMessage message, Connection tx)
      throws Exception {
    String[] result = returned.split(" ", 2);
    switch (result[0]) {
      case "ok" -> {}
      case "fail-with" -> throw new IllegalStateException(result[1] + "\0");
      case "permanent" -> throw new PermanentException("apply returned permanent");
      case "unavailable" -> throw new UnavailableException("the scenario asked for an outage");
      case "retry-after" ->
          throw new RetryAfterException(Duration.ofMillis((long) Double.parseDouble(result[1])));
      case "follow-up" ->
          new Outbox()
              .enqueue(
                  tx,
                  Message.rawJson("follow-up", "{\"follows\": true}")
                      .key("follow-up")
                      .headers(message.headers()));
      case "swallow" -> swallowError(tx);
      case "mistake" -> bindTooManyArguments(tx);
      case "sql" -> execute(tx, result[1]);
      case "sql-fail" -> {
        execute(tx, result[1]);
        throw new IllegalStateException("apply returned sql-fail");
      }
      // Unlike a sleep, join ignores an interrupt.
      case "hang" -> new CompletableFuture<>().completeOnTimeout(null, 1, TimeUnit.HOURS).join();
      case "crash" -> crash();
      default -> throw new IllegalStateException("apply returned " + result[0]);
    }
  }

  private static String apply(ReceivedMessage message, Connection tx) throws SQLException {
    String sql =
        ON_MYSQL
            ? "select apply(?, ?, ?, ?, ?, ?, ?)"
            : "select apply(?::uuid, ?::text, ?::bytea, ?::bytea, ?::int, ?::boolean, ?::text)";
    String header = message.headers().get("x");
    try (var statement = tx.prepareStatement(sql)) {
      statement.setString(1, message.id().toString());
      statement.setString(2, message.topic());
      statement.setBytes(3, message.key());
      statement.setBytes(4, message.payload());
      statement.setInt(5, message.attempt());
      statement.setBoolean(6, message.isTombstone());
      statement.setString(7, header == null ? null : header.replace("\0", ""));
      try (var row = statement.executeQuery()) {
        row.next();
        return row.getString(1);
      }
    }
  }

  private static void execute(Connection tx, String statements) throws SQLException {
    for (String sql : statements.split(";;")) {
      try (var statement = tx.createStatement()) {
        statement.execute(sql);
      }
    }
  }

  private static void swallowError(Connection tx) {
    try {
      execute(tx, "select 1/0");
    } catch (SQLException ignored) {
      // The consumer must detect the aborted transaction.
    }
  }

  private static void bindTooManyArguments(Connection tx) throws SQLException {
    try (var statement = tx.prepareStatement("select ?")) {
      statement.setInt(1, 1);
      statement.setInt(2, 2);
      statement.execute();
    }
  }

  /** Java cannot signal its own process. */
  private static void crash() throws IOException {
    new ProcessBuilder("sh", "-c", "kill -KILL " + ProcessHandle.current().pid()).start();
    new CompletableFuture<>().join();
  }
}
