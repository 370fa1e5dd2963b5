package shop;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.springframework.test.web.servlet.request.MockMvcRequestBuilders.post;

import commitsend.TestOutbox;
import commitsend.spring.CommitsendAutoConfiguration;
import commitsend.spring.WithFakeOutbox;
import java.nio.charset.StandardCharsets;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.autoconfigure.orm.jpa.DataJpaTest;
import org.springframework.boot.test.autoconfigure.web.servlet.WebMvcTest;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Import;
import org.springframework.test.web.servlet.MockMvc;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;

/** Tests on H2. Unless a class has the annotation, spring.factories turns the fake on. */
class FakeTest {
  @Nested
  @SpringBootTest
  class Application extends Billing {
    @Test
    @Transactional(propagation = Propagation.NOT_SUPPORTED)
    void handlerCommitsWithoutATestTransaction() throws Exception {
      orders.place(7);
      assertEquals(1, outbox.drainTwice());
      assertEquals(1, invoices.count());
      invoices.deleteAll();
    }
  }

  @Nested
  @DataJpaTest
  @Import(Shop.Orders.class)
  class JpaSlice extends Billing {
    @Test
    void sliceIncludesTheAutoConfiguration(@Autowired ApplicationContext context) {
      assertEquals(1, context.getBeanNamesForType(CommitsendAutoConfiguration.class).length);
    }
  }

  @Nested
  @WebMvcTest
  @WithFakeOutbox
  class AnnotatedWebSlice extends WebSlice {}

  @Nested
  @WebMvcTest
  class WebSlice {
    @Autowired MockMvc web;
    @Autowired TestOutbox outbox;

    @Test
    void controllerEnqueuesWithTheApplicationsMapper() throws Exception {
      web.perform(post("/orders/42"));
      assertEquals(
          "{\"order_id\":42,\"placed_at\":\"1970-01-01T00:00:00Z\"}",
          new String(outbox.enqueued().get(0).payload(), StandardCharsets.UTF_8));
    }
  }
}
