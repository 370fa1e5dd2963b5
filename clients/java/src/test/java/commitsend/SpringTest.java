package commitsend;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import commitsend.spring.SpringOutbox;
import commitsend.spring.SpringTransactions;
import jakarta.persistence.Entity;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.GenerationType;
import jakarta.persistence.Id;
import java.io.IOException;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.UUID;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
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
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Transactional;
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
  void joinsAJdbcTransactionAndUsesTheJackson3Bean() throws SQLException {
    var mapper = JsonMapper.builder().propertyNamingStrategy(PropertyNamingStrategies.SNAKE_CASE);
    var jdbc = new JdbcTemplate(pool);
    try (var context = application(manager, mapper.build())) {
      assertAtomic(context, () -> jdbc.update("insert into effect values (default, ?, 'x')", name));
    }
  }

  @Test
  void joinsAJpaTransactionAndUsesTheJackson2Bean() throws SQLException {
    var mapper = new com.fasterxml.jackson.databind.ObjectMapper();
    mapper.setPropertyNamingStrategy(
        com.fasterxml.jackson.databind.PropertyNamingStrategies.SNAKE_CASE);
    var factory = new LocalContainerEntityManagerFactoryBean();
    factory.setDataSource(pool);
    factory.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
    factory.setManagedTypes(PersistenceManagedTypes.of(Effect.class.getName()));
    factory.afterPropertiesSet();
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
      throws SQLException {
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
      source.send("k", "1").join();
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
  void enqueueAfterCommitIsRejectedUnlessAllowed() throws SQLException {
    var outbox = new SpringOutbox(pool, new Outbox());
    var errors = new ArrayList<NoTransactionException>();
    var listener =
        new TransactionSynchronization() {
          @Override
          public void afterCompletion(int status) {
            errors.add(assertThrows(NoTransactionException.class, () -> outbox.enqueue(name, 1)));
          }
        };
    new TransactionTemplate(manager)
        .executeWithoutResult(
            status -> TransactionSynchronizationManager.registerSynchronization(listener));
    assertEquals(1, errors.size());
    UUID id = outbox.withoutTransactionCheck().enqueue(name, 1);
    assertEquals(
        List.of("" + id), database.column("select id from outbox.message where topic = ?", name));
  }
}
