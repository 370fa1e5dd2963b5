package commitsend.spring;

import commitsend.JsonSerializer;
import commitsend.Outbox;
import commitsend.TestScope;
import commitsend.TransactionRunner;
import commitsend.TransactionalWork;
import java.sql.SQLException;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.beans.factory.support.BeanDefinitionRegistry;
import org.springframework.beans.factory.support.BeanDefinitionRegistryPostProcessor;
import org.springframework.beans.factory.support.RootBeanDefinition;
import org.springframework.context.ApplicationListener;
import org.springframework.core.env.Environment;
import org.springframework.test.context.event.AfterTestClassEvent;
import org.springframework.test.context.event.BeforeTestMethodEvent;
import org.springframework.test.context.event.TestContextEvent;
import org.springframework.transaction.PlatformTransactionManager;

/** Keeps a {@link TestScope} on while its context starts, and while a test class uses that. */
abstract class TestContextScope
    implements BeanDefinitionRegistryPostProcessor,
        ApplicationListener<TestContextEvent>,
        DisposableBean {
  private final TestScope scope;
  private ConfigurableListableBeanFactory beans;

  static final class Fake extends TestContextScope {
    Fake() {
      super(true);
    }
  }

  static final class Real extends TestContextScope {
    Real() {
      super(false);
    }
  }

  private TestContextScope(boolean fake) {
    scope =
        fake
            ? TestScope.fake(() -> beans.getBeanProvider(TransactionRunner.class).getIfUnique())
            : TestScope.real(() -> bean(Outbox.class), () -> bean(TransactionRunner.class));
  }

  /** Adds the library's beans where a slice such as {@code @WebMvcTest} lacks them. */
  @Override
  public void postProcessBeanDefinitionRegistry(BeanDefinitionRegistry registry) {
    beans = (ConfigurableListableBeanFactory) registry;
    beans.registerSingleton("commitsendTestOutbox", scope.outbox());
    boolean database = has(DataSource.class) && has(PlatformTransactionManager.class);
    if (!database) {
      for (String name : new String[] {"commitsendSpringOutbox", "commitsendTransactions"}) {
        if (registry.containsBeanDefinition(name)) {
          registry.removeBeanDefinition(name);
        }
      }
    }
    add("commitsendSerializer", JsonSerializer.class, () -> Beans.serializer(beans));
    add(
        "commitsendOutbox",
        Outbox.class,
        () -> Beans.outbox(bean(JsonSerializer.class), bean(Environment.class)));
    add("commitsendSpringOutbox", SpringOutbox.class, () -> springOutbox(database));
    add("commitsendTransactions", TransactionRunner.class, () -> transactions(database));
    scope.on();
  }

  @Override
  public void postProcessBeanFactory(ConfigurableListableBeanFactory factory) {}

  @Override
  public void onApplicationEvent(TestContextEvent event) {
    if (event instanceof AfterTestClassEvent) {
      scope.off();
      return;
    }
    scope.on();
    if (event instanceof BeforeTestMethodEvent) {
      try {
        scope.beforeTest();
      } catch (SQLException e) {
        throw new IllegalStateException("cannot start the TestOutbox: " + e.getMessage(), e);
      }
    }
  }

  @Override
  public void destroy() {
    scope.off();
  }

  private SpringOutbox springOutbox(boolean database) {
    return database
        ? new SpringOutbox(bean(DataSource.class), bean(Outbox.class))
        : new SpringOutbox(TestScope.noDatabase(), bean(Outbox.class)).withoutTransactionCheck();
  }

  private TransactionRunner transactions(boolean database) {
    JsonSerializer serializer = bean(JsonSerializer.class);
    return database
        ? new SpringTransactions(
            bean(DataSource.class), bean(PlatformTransactionManager.class), serializer)
        : new NoTransactions(serializer);
  }

  private <T> void add(String name, Class<T> type, Supplier<T> supplier) {
    if (!has(type)) {
      var definition = new RootBeanDefinition(type, supplier);
      definition.setLazyInit(true);
      ((BeanDefinitionRegistry) beans).registerBeanDefinition(name, definition);
    }
  }

  private boolean has(Class<?> type) {
    return beans.getBeanNamesForType(type, true, false).length > 0;
  }

  private <T> T bean(Class<T> type) {
    return beans.getBean(type);
  }

  private record NoTransactions(JsonSerializer eventSerializer) implements TransactionRunner {
    @Override
    public <E extends Exception> void run(TransactionalWork<E> work) throws SQLException, E {
      work.run(TestScope.noDatabase().getConnection());
    }
  }
}
