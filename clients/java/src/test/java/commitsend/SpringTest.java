package commitsend;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.zaxxer.hikari.HikariDataSource;
import commitsend.spring.SpringOutbox;
import commitsend.spring.SpringTransactions;
import jakarta.persistence.Entity;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.GenerationType;
import jakarta.persistence.Id;
import jakarta.transaction.Status;
import jakarta.transaction.UserTransaction;
import java.io.IOException;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.Set;
import java.util.UUID;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.boot.sql.init.dependency.DatabaseInitializationDependencyConfigurer;
import org.springframework.boot.sql.init.dependency.DatabaseInitializerDetector;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Import;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.orm.jpa.persistenceunit.PersistenceManagedTypes;
import org.springframework.orm.jpa.vendor.HibernateJpaVendorAdapter;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionManager;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.interceptor.MatchAlwaysTransactionAttributeSource;
import org.springframework.transaction.interceptor.TransactionInterceptor;
import org.springframework.transaction.jta.JtaTransactionManager;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;
import tools.jackson.databind.PropertyNamingStrategies;
import tools.jackson.databind.json.JsonMapper;

class SpringTest {
  private final Database database = Database.SHARED;
  private final DataSource pool = database.pool;
  private final PlatformTransactionManager manager = new DataSourceTransactionManager(pool);
  private final String name = Database.unique();

  record Order(int orderId) {}

  @Entity(name = "effect")
  static class Effect {
    @Id
    @GeneratedValue(strategy = GenerationType.IDENTITY)
    Long id;

    String test;
    String value;
  }

  @EnableAutoConfiguration
  @EnableTransactionManagement
  @Import(DatabaseInitializationDependencyConfigurer.class)
  static class Application {}

  /** Marks a bean as Boot marks Flyway's. Registered in META-INF/spring.factories. */
  static class Migrations implements DatabaseInitializerDetector {
    @Override
    public Set<String> detect(ConfigurableListableBeanFactory beans) {
      return Set.of("migrations");
    }
  }

  static class Service {
    @Transactional
    public void run(Runnable work) {
      work.run();
    }
  }

  private AnnotationConfigApplicationContext application(
      PlatformTransactionManager transactions, Object mapper) {
    var context = new AnnotationConfigApplicationContext();
    context.getBeanFactory().registerSingleton("pool", pool);
    context.getBeanFactory().registerSingleton("transactions", transactions);
    context.getBeanFactory().registerSingleton("mapper", mapper);
    context.register(Application.class, Service.class);
    context.registerBean("migrations", Migrations.class);
    context.refresh();
    return context;
  }

  private static LocalContainerEntityManagerFactoryBean entityManagers(DataSource dataSource) {
    var factory = new LocalContainerEntityManagerFactoryBean();
    factory.setDataSource(dataSource);
    factory.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
    factory.setManagedTypes(PersistenceManagedTypes.of(Effect.class.getName()));
    factory.afterPropertiesSet();
    return factory;
  }

  /** Without auto-commit, only Spring decides whether a statement is ever committed. */
  private HikariDataSource poolWithoutAutoCommit() {
    var manual = new HikariDataSource();
    manual.setDataSource(database.pool.getDataSource());
    manual.setAutoCommit(false);
    manual.setMinimumIdle(0);
    return manual;
  }

  @Test
  void beansWaitForMigrations() {
    try (var context = application(manager, new Object())) {
      for (String bean : List.of("commitsendTransactions", "commitsendSpringOutbox")) {
        assertEquals(
            List.of("migrations"), List.of(context.getBeanDefinition(bean).getDependsOn()));
      }
    }
  }

  @Test
  void joinsAJdbcTransactionAndUsesTheJackson3Bean() throws Exception {
    var mapper = JsonMapper.builder().propertyNamingStrategy(PropertyNamingStrategies.SNAKE_CASE);
    var jdbc = new JdbcTemplate(pool);
    try (var context = application(manager, mapper.build())) {
      assertAtomic(context, () -> jdbc.update("insert into effect values (default, ?, 'x')", name));
    }
  }

  @Test
  void joinsAJpaTransactionAndUsesTheJackson2Bean() throws Exception {
    var mapper = new com.fasterxml.jackson.databind.ObjectMapper();
    mapper.setPropertyNamingStrategy(
        com.fasterxml.jackson.databind.PropertyNamingStrategies.SNAKE_CASE);
    var factory = entityManagers(pool);
    var entities = SharedEntityManagerCreator.createSharedEntityManager(factory.getObject());
    try (var context = application(new JpaTransactionManager(factory.getObject()), mapper)) {
      assertAtomic(
          context,
          () -> {
            var effect = new Effect();
            effect.test = name;
            entities.persist(effect);
            effect.value = "x";
          });
    } finally {
      factory.destroy();
    }
  }

  /** Checks a @Transactional method, the inbox and a consumer, each with a commit and a failure. */
  private void assertAtomic(AnnotationConfigApplicationContext context, Runnable write)
      throws Exception {
    var outbox = context.getBean(SpringOutbox.class);
    var service = context.getBean(Service.class);
    Runnable work =
        () -> {
          write.run();
          outbox.enqueue(name, new Order(1));
        };
    Runnable failing =
        () -> {
          work.run();
          outbox.enqueueMany(List.of(Message.of("bad topic", 1)));
        };
    assertThrows(NoTransactionException.class, () -> outbox.enqueue(name, 1));
    assertThrows(DataAccessException.class, () -> service.run(failing));
    service.run(work);

    var inbox = new Inbox(name, context.getBean(TransactionRunner.class));
    UUID id = UUID.randomUUID();
    TransactionalWork<IOException> checked =
        tx -> {
          service.run(work);
          throw new IOException();
        };
    assertThrows(IOException.class, () -> inbox.handle(id, checked));
    assertTrue(inbox.handle(id, tx -> service.run(work)));
    assertFalse(inbox.handle(id, tx -> service.run(work)));

    var source = new MemorySource();
    var consumer =
        source
            .builder(inbox)
            .start((message, tx) -> service.run(message.attempt() == 1 ? failing : work));
    try (consumer) {
      source.send("k", "1");
      Database.until(() -> database.effects(name).size() >= 3);
    }

    assertEquals(List.of("x", "x", "x"), database.effects(name));
    String payloads = "select convert_from(payload, 'utf8') from outbox.message where topic = ?";
    String json = "{\"order_id\":1}";
    assertEquals(List.of(json, json, json), database.column(payloads, name));
  }

  @Test
  void transactionOnAnotherDataSourceIsRejected() {
    var other = new DelegatingDataSource(pool);
    var outbox = new SpringOutbox(other, new Outbox());
    assertThrows(
        NoTransactionException.class,
        () -> new TransactionTemplate(manager).execute(status -> outbox.enqueue(name, 1)));
    var inbox = new Inbox(name, new SpringTransactions(other, manager));
    assertThrows(NoTransactionException.class, () -> inbox.handle(UUID.randomUUID(), tx -> {}));
  }

  @Test
  void connectionThatJdbcTemplateBoundInAnotherTransactionIsRejected() {
    try (var other = poolWithoutAutoCommit()) {
      var outbox = new SpringOutbox(other, new Outbox());
      new TransactionTemplate(manager)
          .executeWithoutResult(status -> {
            new JdbcTemplate(other).execute("select 1");
            assertThrows(NoTransactionException.class, () -> outbox.enqueue(name, 1));
          });
    }
  }

  @Test
  void connectionThatJdbcTemplateBoundInAMockJtaTransactionIsAccepted() {
    var joined =
        (UserTransaction)
            Proxy.newProxyInstance(
                getClass().getClassLoader(),
                new Class<?>[] {UserTransaction.class},
                (proxy, method, arguments) ->
                    method.getName().equals("getStatus") ? Status.STATUS_ACTIVE : null);
    TransactionManager jta = new JtaTransactionManager(joined);
    try (var enlisted = poolWithoutAutoCommit()) {
      Supplier<UUID> service =
          () -> {
            new JdbcTemplate(enlisted).execute("select 1");
            return new SpringOutbox(enlisted, new Outbox()).enqueue(name, 1);
          };
      var template = new TransactionTemplate((PlatformTransactionManager) jta);
      assertEquals(7, template.execute(status -> service.get()).version());
      var factory = new ProxyFactory(service);
      factory.addAdvice(
          new TransactionInterceptor(jta, new MatchAlwaysTransactionAttributeSource()));
      assertEquals(7, ((UUID) ((Supplier<?>) factory.getProxy()).get()).version());
    }
  }

  @Test
  void enqueueInAFinishedTransactionIsRejected() throws SQLException {
    try (var manual = poolWithoutAutoCommit();
        Connection reader = pool.getConnection()) {
      for (DataSource each : List.of(pool, manual)) {
        var factory = entityManagers(each);
        try {
          for (var transactions :
              List.of(
                  new DataSourceTransactionManager(each),
                  new JpaTransactionManager(factory.getObject()))) {
            var recorder = OutboxRecorder.start(new Outbox(), reader);
            List<UUID> accepted = FinishedTransactions.check(each, transactions);
            assertEquals(accepted, recorder.messages().stream().map(EnqueuedMessage::id).toList());
          }
        } finally {
          factory.destroy();
        }
      }
    }
  }

  @Test
  void enqueueWithoutATransactionCanBeAllowed() throws SQLException {
    UUID id = new SpringOutbox(pool, new Outbox()).withoutTransactionCheck().enqueue(name, 1);
    assertEquals(
        List.of("" + id), database.column("select id from outbox.message where topic = ?", name));
  }

  @Test
  void runnerDoesNotReturnFromAnAbortedTransaction() {
    TransactionalWork<RuntimeException> swallowing =
        tx -> assertThrows(SQLException.class, () -> Database.execute(tx, "select 1/0"));
    var runner = new SpringTransactions(pool, manager);
    assertThrows(UnexpectedRollbackException.class, () -> runner.run(swallowing));
  }

  @Test
  void handlersConnectionWorksUntilTheCommit() throws SQLException {
    record Flush(Inbox inbox, Connection tx, UUID id) implements TransactionSynchronization {
      @Override
      public void beforeCommit(boolean readOnly) {
        assertDoesNotThrow(() -> inbox.accept(tx, id));
      }
    }
    var inbox = new Inbox(name, new SpringTransactions(pool, manager));
    var id = UUID.randomUUID();
    inbox.handle(
        UUID.randomUUID(),
        tx -> TransactionSynchronizationManager.registerSynchronization(new Flush(inbox, tx, id)));
    assertFalse(inbox.handle(id, tx -> {}));
  }

  @Test
  void healthIndicatorShowsEachConsumerBean() throws Exception {
    try (var context = application(manager, new Object());
        var consumer = new MemorySource().builder(new Inbox(name, pool)).start((m, tx) -> {})) {
      context.getBeanFactory().registerSingleton("billing", consumer);
      var indicator = context.getBean("commitsendHealthIndicator", HealthIndicator.class);
      Database.until(() -> consumer.health().isHealthy());
      assertEquals(Health.up().withDetail("billing", "running").build(), indicator.health());
      context.getBean(InboxConsumer.class).close();
      assertEquals(Health.down().withDetail("billing", "stopped").build(), indicator.health());
    }
  }
}
