package commitsend;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.Map;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.env.MapPropertySource;

class StartupMigrationTest {
  /** Starts an application, and returns whether its database then has the outbox. */
  private static boolean start(DataSource pool, String migrate) throws SQLException {
    try (var context = new AnnotationConfigApplicationContext();
        Connection connection = pool.getConnection()) {
      var properties = new MapPropertySource("test", Map.of("commitsend.migrate", migrate));
      context.getEnvironment().getPropertySources().addFirst(properties);
      context.getBeanFactory().registerSingleton("pool", pool);
      context.register(SpringTest.Application.class);
      context.registerBean("migrations", SpringTest.Migrations.class);
      context.refresh();
      var metadata = connection.getMetaData();
      return metadata.getTables(connection.getCatalog(), null, "outbox_message", null).next();
    }
  }

  @Test
  void propertyInstallsTheSchemaAndSkipsH2() throws SQLException {
    try (var mysql = Server.MYSQL.create();
        var h2 = Server.H2.create()) {
      assertEquals(false, start(mysql, "false"));
      assertEquals(true, start(mysql, "true"));
      assertEquals(false, start(h2, "true"));
    }
  }
}
