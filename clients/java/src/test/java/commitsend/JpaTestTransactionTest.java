package commitsend;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import java.sql.SQLException;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.test.annotation.DirtiesContext;
import org.springframework.test.context.ContextConfiguration;
import org.springframework.test.context.TestContextManager;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.annotation.Transactional;

/** An application's test may query its messages, although its transaction never commits. */
@ContextConfiguration(classes = JpaTestTransactionTest.Application.class)
@Transactional
@DirtiesContext
class JpaTestTransactionTest {
  @Autowired Bank bank;

  @Configuration(proxyBeanMethods = false)
  static class Application {
    @Bean
    Bank bank() throws SQLException {
      return new Bank(Bank.Library.JPA, Server.POSTGRES);
    }

    @Bean
    PlatformTransactionManager manager(Bank bank) {
      return bank.manager;
    }
  }

  /** Spring's extension needs JUnit 6, so this makes its calls. */
  @Test
  void messageIsWrittenAtOnce() throws Exception {
    var spring = new TestContextManager(getClass());
    var method = getClass().getDeclaredMethod("messageIsWrittenAtOnce");
    spring.prepareTestInstance(this);
    spring.beforeTestMethod(this, method);
    try {
      enqueueAndQuery();
    } finally {
      spring.afterTestMethod(this, method, null);
      spring.afterTestClass();
    }
  }

  private void enqueueAndQuery() {
    String id = bank.open();
    bank.entities.find(Bank.Account.class, id).balance++;
    bank.outbox().enqueue(id, 1);
    String count = "select count(*) from outbox.message where topic = ?";
    assertEquals(1, new JdbcTemplate(bank.pool).queryForObject(count, int.class, id));
    assertFalse(bank.isLocked("account", "id", id));
  }
}
