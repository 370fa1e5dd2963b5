package commitsend.spring;

import java.util.List;
import org.springframework.beans.factory.support.BeanDefinitionRegistry;
import org.springframework.beans.factory.support.RootBeanDefinition;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.test.context.ContextConfigurationAttributes;
import org.springframework.test.context.ContextCustomizer;
import org.springframework.test.context.ContextCustomizerFactory;
import org.springframework.test.context.MergedContextConfiguration;
import org.springframework.test.context.TestContextAnnotationUtils;

/**
 * Applies {@link WithFakeOutbox} to every Spring test. Register it as a {@code
 * ContextCustomizerFactory} in {@code src/test/resources/META-INF/spring.factories}.
 */
public final class FakeOutboxForAll implements ContextCustomizerFactory {
  /** Called by Spring. */
  public FakeOutboxForAll() {}

  @Override
  public ContextCustomizer createContextCustomizer(
      Class<?> test, List<ContextConfigurationAttributes> attributes) {
    boolean annotated =
        TestContextAnnotationUtils.hasAnnotation(test, WithFakeOutbox.class)
            || TestContextAnnotationUtils.hasAnnotation(test, WithTestOutbox.class);
    return annotated ? null : new Customizer();
  }

  /** All instances are equal, so that Spring can cache the context. */
  private record Customizer() implements ContextCustomizer {
    @Override
    public void customizeContext(
        ConfigurableApplicationContext context, MergedContextConfiguration configuration) {
      ((BeanDefinitionRegistry) context.getBeanFactory())
          .registerBeanDefinition(
              "commitsendTestScope", new RootBeanDefinition(TestContextScope.Fake.class));
    }
  }
}
