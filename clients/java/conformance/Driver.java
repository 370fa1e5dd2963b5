import com.zaxxer.hikari.HikariDataSource;
import commitsend.ConsumerException;
import commitsend.Inbox;
import commitsend.InboxConsumer;
import commitsend.JdbcUrl;
import commitsend.KafkaSource;
import commitsend.PermanentException;
import commitsend.RabbitMqSource;
import commitsend.ReceivedMessage;
import commitsend.Source;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;

/** The consumer that the shared scenarios run. It uses only the public API. */
final class Driver {
  private Driver() {}

  public static void main(String[] arguments) throws InterruptedException {
    var pool = new HikariDataSource();
    pool.setJdbcUrl(JdbcUrl.from(System.getenv("DATABASE_URL")));
    pool.setMaximumPoolSize(5);
    pool.setConnectionTimeout(1000);
    var builder =
        InboxConsumer.builder(new Inbox(System.getenv("CONSUMER"), pool), source())
            .workers(4)
            .maxAttempts(3)
            .backoff(Duration.ofMillis(50), Duration.ofSeconds(1))
            .progressInterval(Duration.ofMillis(200));
    if (System.getenv("ID_HEADER") != null) {
      builder.idHeader(System.getenv("ID_HEADER"));
    }
    InboxConsumer consumer = builder.start(Driver::apply);
    // The JVM would exit with code 143 after SIGTERM.
    Runnable shutDown =
        () -> {
          consumer.close();
          Runtime.getRuntime().halt(0);
        };
    Runtime.getRuntime().addShutdownHook(new Thread(shutDown));
    try {
      consumer.await();
    } catch (ConsumerException e) {
      System.err.println(e.getMessage());
      Runtime.getRuntime().halt(1);
    }
  }

  private static Source source() {
    String url = System.getenv("BROKER_URL");
    if (url.startsWith("amqp")) {
      return RabbitMqSource.of(url, System.getenv("SOURCE"));
    }
    return KafkaSource.of(url, System.getenv("SOURCE"))
        .withProperty("session.timeout.ms", 6000)
        .withProperty("heartbeat.interval.ms", 500);
  }

  private static void apply(ReceivedMessage message, Connection tx) throws SQLException {
    String sql = "select apply(?::uuid, ?::text, ?::bytea, ?::bytea, ?::int, ?::boolean, ?::text)";
    String header = message.headers().get("x");
    try (var statement = tx.prepareStatement(sql)) {
      statement.setObject(1, message.id());
      statement.setString(2, message.topic());
      statement.setBytes(3, message.key());
      statement.setBytes(4, message.payload());
      statement.setInt(5, message.attempt());
      statement.setBoolean(6, message.isTombstone());
      statement.setString(7, header == null ? null : header.replace("\0", ""));
      try (var row = statement.executeQuery()) {
        row.next();
        switch (row.getString(1)) {
          case "ok" -> {}
          case "permanent" -> throw new PermanentException("apply returned permanent");
          case "swallow" -> swallowError(tx);
          default -> throw new IllegalStateException("apply returned " + row.getString(1));
        }
      }
    }
  }

  private static void swallowError(Connection tx) {
    try (var statement = tx.createStatement()) {
      statement.execute("select 1/0");
    } catch (SQLException ignored) {
      // The consumer must detect the aborted transaction.
    }
  }
}
