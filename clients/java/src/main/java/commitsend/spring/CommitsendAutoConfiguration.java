package commitsend.spring;

import commitsend.Jackson2Serializer;
import commitsend.Jackson3Serializer;
import commitsend.JsonSerializer;
import commitsend.Outbox;
import commitsend.TransactionRunner;
import javax.sql.DataSource;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.sql.init.dependency.DependsOnDatabaseInitialization;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Lazy;
import org.springframework.core.env.Environment;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.util.ClassUtils;

/**
 * Provides the beans {@link JsonSerializer}, {@link Outbox}, {@link SpringOutbox} and {@link
 * TransactionRunner} in Spring Boot 3 and 4. They are lazy, so they need no ordering after the
 * auto-configurations of their dependencies, whose names differ between those versions.
 */
@AutoConfiguration
@ConditionalOnClass(name = "org.springframework.jdbc.core.JdbcTemplate")
@Lazy
public final class CommitsendAutoConfiguration {
  CommitsendAutoConfiguration() {}

  @Bean
  @ConditionalOnMissingBean
  JsonSerializer commitsendSerializer(BeanFactory beans) {
    JsonSerializer serializer =
        has("tools.jackson.databind.json.JsonMapper") ? Jackson3.find(beans) : null;
    if (serializer == null && has("com.fasterxml.jackson.databind.ObjectMapper")) {
      serializer = Jackson2.find(beans);
    }
    return serializer != null ? serializer : JsonSerializer.standard();
  }

  @Bean
  @ConditionalOnMissingBean
  Outbox commitsendOutbox(JsonSerializer serializer, Environment environment) {
    String schema = environment.getProperty("commitsend.schema", "outbox");
    return new Outbox().withSchema(schema).withSerializer(serializer);
  }

  @Bean
  @ConditionalOnMissingBean
  @DependsOnDatabaseInitialization
  SpringOutbox commitsendSpringOutbox(DataSource dataSource, Outbox outbox) {
    return new SpringOutbox(dataSource, outbox);
  }

  /** A consumer starts when its bean is created, so migrations must have run by then. */
  @Bean
  @ConditionalOnMissingBean
  @DependsOnDatabaseInitialization
  TransactionRunner commitsendTransactions(
      DataSource dataSource,
      PlatformTransactionManager manager,
      ObjectProvider<JsonSerializer> serializer) {
    return new SpringTransactions(
        dataSource, manager, serializer.getIfUnique(JsonSerializer::standard));
  }

  private static boolean has(String className) {
    return ClassUtils.isPresent(className, CommitsendAutoConfiguration.class.getClassLoader());
  }

  /** Loaded only if Jackson 3 is on the class path. */
  private static final class Jackson3 {
    static JsonSerializer find(BeanFactory beans) {
      var mapper =
          beans.getBeanProvider(tools.jackson.databind.json.JsonMapper.class).getIfUnique();
      return mapper == null ? null : new Jackson3Serializer(mapper);
    }
  }

  /** Loaded only if Jackson 2 is on the class path. */
  private static final class Jackson2 {
    static JsonSerializer find(BeanFactory beans) {
      var mapper =
          beans.getBeanProvider(com.fasterxml.jackson.databind.ObjectMapper.class).getIfUnique();
      return mapper == null ? null : new Jackson2Serializer(mapper);
    }
  }
}
