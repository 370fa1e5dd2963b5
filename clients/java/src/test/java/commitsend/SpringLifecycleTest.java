package commitsend;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.springframework.context.Lifecycle;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.event.EventListener;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.annotation.TransactionManagementConfigurer;

/** A consumer bean during the application's start and stop. */
class SpringLifecycleTest {
  private final DataSource pool = Database.SHARED.pool;
  private final String name = Database.unique();
  private final MemorySource source = new MemorySource();
  private final AnnotationConfigApplicationContext context =
      new AnnotationConfigApplicationContext();

  /** Stands for a client that handlers use. */
  class Mailer implements Lifecycle {
    final CompletableFuture<ReceivedMessage> event = new CompletableFuture<>();
    Boolean stoppedAfterConsumer;

    @EventListener
    void on(ReceivedMessage message) {
      event.complete(message);
    }

    @Override
    public void start() {}

    @Override
    public void stop() {
      stoppedAfterConsumer = !context.getBean(InboxConsumer.class).isRunning();
    }

    @Override
    public boolean isRunning() {
      return true;
    }
  }

  @Test
  void handlersRunOnlyWhileTheWholeContextDoes() throws Exception {
    var mailer = new Mailer();
    context.registerBean(Mailer.class, () -> mailer);
    try (context) {
      start(() -> {
        var consumer = builder().start((message, tx) -> context.publishEvent(message));
        source.send("k", "1");
        assertTrue(consumer.state.scheduler.isSuspendedAndIdle());
        return consumer;
      });
      assertEquals("k", mailer.event.get().keyText());
    }
    assertTrue(mailer.stoppedAfterConsumer);
  }

  @Test
  void consumerThatBlocksTheStartStillRuns() {
    try (context) {
      start(() -> {
        var consumer = builder().start((message, tx) -> {});
        source.send("k", "1").thenRunAsync(consumer::close);
        assertDoesNotThrow(consumer::await);
        return consumer;
      });
    }
  }

  @Test
  void startThatWaitsForAHandlerContinuesAtTheDeadline() {
    try (context;
        var log = new LogLines(name)) {
      start(() -> {
        var consumer = builder().start((message, tx) -> {});
        consumer.state.readyDeadlineNanos = System.nanoTime();
        source.send("k", "1").join();
        return consumer;
      });
      assertTrue(log.has("the application has not started"));
    }
  }

  @Test
  void beanWithPlainJdbcTransactionsWarns() {
    try (context;
        var log = new LogLines(name)) {
      start(() -> source.builder(new Inbox(name, pool)).start((message, tx) -> {}));
      assertTrue(log.has("Hint: create the Inbox from the TransactionRunner bean"));
    }
  }

  private InboxConsumer.Builder builder() {
    return source.builder(new Inbox(name, context.getBean(TransactionRunner.class)));
  }

  /** The application has two transaction managers, and a configurer chooses the pool's. */
  private void start(Supplier<InboxConsumer> consumer) {
    var manager = new JdbcTransactionManager(pool);
    var beans = context.getBeanFactory();
    beans.registerSingleton("pool", pool);
    beans.registerSingleton("other", new JdbcTransactionManager(new DelegatingDataSource(pool)));
    beans.registerSingleton("chosen", manager);
    beans.registerSingleton("configurer", (TransactionManagementConfigurer) () -> manager);
    context.register(SpringTest.Application.class);
    context.registerBean("migrations", SpringTest.Migrations.class);
    context.registerBean(InboxConsumer.class, consumer);
    context.refresh();
  }
}
