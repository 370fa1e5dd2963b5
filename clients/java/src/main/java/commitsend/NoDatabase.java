package commitsend;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.SQLException;
import javax.sql.DataSource;

/** Stands in for the database in a test that has none. It has transactions, but no statements. */
final class NoDatabase {
  static final DataSource SOURCE = create(DataSource.class);

  private NoDatabase() {}

  private static <T> T create(Class<T> type) {
    InvocationHandler handler =
        (proxy, method, arguments) ->
            switch (method.getName()) {
              case "getConnection" -> create(Connection.class);
              case "getAutoCommit", "isClosed" -> false;
              case "setAutoCommit", "commit", "rollback", "close" -> null;
              case "setSavepoint", "releaseSavepoint" -> null;
              case "equals" -> proxy == arguments[0];
              case "hashCode" -> System.identityHashCode(proxy);
              case "toString" -> "no database";
              default ->
                  throw new SQLException(
                      "the fake outbox has no database for this statement. Hint: call"
                          + " FakeOutbox.handleOn with the test's connection");
            };
    Class<?>[] interfaces = {type};
    return type.cast(
        Proxy.newProxyInstance(NoDatabase.class.getClassLoader(), interfaces, handler));
  }
}
