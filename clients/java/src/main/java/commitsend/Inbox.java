package commitsend;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.Objects;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Function;
import java.util.stream.Stream;
import javax.sql.DataSource;

/** Applies each message once for a named consumer. Immutable and thread-safe. */
public final class Inbox {
  static final String ABORTED = "25P02";

  final String consumer;
  final TransactionRunner transactions;
  final Schema schema;

  /** Runs plain JDBC transactions. {@code dataSource} should be a connection pool. */
  public Inbox(String consumer, DataSource dataSource) {
    this(consumer, new JdbcTransactions(dataSource));
  }

  /** Runs the transactions of a framework, such as {@code commitsend.spring.SpringTransactions}. */
  public Inbox(String consumer, TransactionRunner transactions) {
    this(consumer, transactions, Schema.DEFAULT);
  }

  private Inbox(String consumer, TransactionRunner transactions, Schema schema) {
    this.consumer = Checks.name("consumer", consumer);
    this.transactions = Objects.requireNonNull(transactions, "transactions");
    this.schema = schema;
  }

  /** Returns a copy that uses another schema. The schema does not apply to MySQL. */
  public Inbox withSchema(String name) {
    return new Inbox(consumer, transactions, new Schema(name));
  }

  /**
   * Records the message id and runs {@code work} in one transaction.
   *
   * @return false if the message is a duplicate, in which case {@code work} did not run
   */
  public <E extends Exception> boolean handle(UUID messageId, TransactionalWork<E> work)
      throws SQLException, E {
    var first = new AtomicBoolean();
    transactions.<E>run(
        tx -> {
          first.set(accept(tx, messageId));
          if (first.get()) {
            runGuarded(tx, work);
          }
        });
    return first.get();
  }

  /**
   * Records the message id in the caller's transaction.
   *
   * @return false if the message is a duplicate
   * @throws NoTransactionException if {@code tx} is in auto-commit mode
   */
  public boolean accept(Connection tx, UUID messageId) throws SQLException {
    Objects.requireNonNull(messageId, "messageId");
    if (tx.getAutoCommit()) {
      throw new NoTransactionException(
          "cannot accept a message outside a transaction: the connection is in auto-commit mode."
              + " Hint: call setAutoCommit(false) on it, or use Inbox.handle");
    }
    if (MySql.is(tx)) {
      return MySql.call(tx, "accept", consumer, messageId) == 1;
    }
    return schema.call(
        tx, "accept(?::text, ?::uuid)", row -> row.getBoolean(1), consumer, messageId);
  }

  /**
   * Finds the id that the relay put in a message's headers.
   *
   * @param headers returns a header by name, or null: for example {@code map::get} or {@code
   *     record.headers()::lastHeader}
   */
  public static Optional<UUID> messageId(Function<String, ?> headers) {
    return Stream.of("ce_id", "cloudEvents:id", "ce-id", "amqp_messageId")
        .flatMap(name -> messageId(headers, name).stream())
        .findFirst();
  }

  /** Finds the id in the header {@code name}, such as {@code id} in Debezium's format. */
  public static Optional<UUID> messageId(Function<String, ?> headers, String name) {
    return Optional.ofNullable(Ids.ofHeader(headers.apply(name)));
  }

  /** Runs user code, and fails unless the transaction can still commit afterwards. */
  static <E extends Exception> void runGuarded(Connection tx, TransactionalWork<E> work)
      throws SQLException, E {
    if (MySql.is(tx)) {
      MySql.<E>inSameTransaction(tx, same -> work.run(guard(same)));
    } else {
      work.run(guard(tx));
      ping(tx);
    }
  }

  /** The driver reports success for the COMMIT of an aborted transaction, so this runs first. */
  static void ping(Connection tx) throws SQLException {
    try (Statement statement = tx.createStatement()) {
      statement.execute("select 1");
    } catch (SQLException e) {
      if (!ABORTED.equals(e.getSQLState())) {
        throw e;
      }
      throw new SQLException(
          "the transaction is aborted because the handler ignored a database error. Hint: let the"
              + " exception propagate, or roll back to a savepoint",
          ABORTED,
          e);
    }
  }

  /** Keeps user code from separating its own writes from the inbox row. */
  private static Connection guard(Connection tx) {
    InvocationHandler handler =
        (proxy, method, arguments) -> {
          String name = method.getName();
          if (name.equals("close")) {
            return null;
          }
          if (name.equals("equals")) {
            return proxy == arguments[0];
          }
          if (name.equals("commit")
              || (name.equals("rollback") && arguments == null)
              || (name.equals("setAutoCommit") && (Boolean) arguments[0])) {
            throw new IllegalStateException(
                "a handler must not call "
                    + name
                    + ". Hint: return to commit, or throw to roll back");
          }
          try {
            return method.invoke(tx, arguments);
          } catch (InvocationTargetException e) {
            throw e.getCause();
          }
        };
    Class<?>[] interfaces = {Connection.class};
    return (Connection) Proxy.newProxyInstance(Inbox.class.getClassLoader(), interfaces, handler);
  }
}
