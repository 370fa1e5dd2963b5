package commitsend.spring;

import java.lang.annotation.ElementType;
import java.lang.annotation.Inherited;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.springframework.context.annotation.Import;

/**
 * Gives a Spring Boot test class or slice on PostgreSQL or MySQL a {@link commitsend.TestOutbox}
 * bean, which starts again before each test. Consumer beans subscribe to it instead of starting. It
 * overrides {@link FakeOutboxForAll}.
 */
@Target(ElementType.TYPE)
@Retention(RetentionPolicy.RUNTIME)
@Inherited
@Import(TestContextScope.Real.class)
public @interface WithTestOutbox {}
