package commitsend.spring;

import commitsend.Jackson2Serializer;
import commitsend.Jackson3Serializer;
import commitsend.JsonSerializer;
import commitsend.Outbox;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.core.env.Environment;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.annotation.TransactionManagementConfigurer;
import org.springframework.util.ClassUtils;

/** Creates the beans that depend on the application's mapper and properties. */
final class Beans {
  private Beans() {}

  static JsonSerializer serializer(BeanFactory beans) {
    JsonSerializer serializer =
        has("tools.jackson.databind.json.JsonMapper") ? Jackson3.find(beans) : null;
    if (serializer == null && has("com.fasterxml.jackson.databind.ObjectMapper")) {
      serializer = Jackson2.find(beans);
    }
    return serializer != null ? serializer : JsonSerializer.standard();
  }

  /** Among several managers without a primary one, takes the one that @Transactional uses. */
  static PlatformTransactionManager transactionManager(
      ObjectProvider<PlatformTransactionManager> managers, BeanFactory beans) {
    if (managers.getIfUnique() == null) {
      var configurer = beans.getBeanProvider(TransactionManagementConfigurer.class).getIfUnique();
      if (configurer != null
          && configurer.annotationDrivenTransactionManager()
              instanceof PlatformTransactionManager chosen) {
        return chosen;
      }
    }
    return managers.getObject();
  }

  static Outbox outbox(JsonSerializer serializer, Environment environment) {
    String schema = environment.getProperty("commitsend.schema", "outbox");
    return new Outbox().withSchema(schema).withSerializer(serializer);
  }

  private static boolean has(String className) {
    return ClassUtils.isPresent(className, Beans.class.getClassLoader());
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
