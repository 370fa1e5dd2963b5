package shop;

import static org.assertj.core.api.Assertions.assertThat;
import static org.mockito.Mockito.times;
import static org.mockito.Mockito.verify;

import commitsend.TestOutbox;
import commitsend.spring.WithTestOutbox;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.test.context.bean.override.mockito.MockitoBean;
import org.springframework.transaction.annotation.Transactional;

@SpringBootTest
@Transactional
@WithTestOutbox
class ShopTest {
  @Autowired OrderService orders;
  @Autowired InvoiceRepository invoices;
  @Autowired TestOutbox outbox;
  @MockitoBean ReceiptClient api;

  @Test
  void orderIsInvoicedOnceDespiteACrash() throws Exception {
    OrderPlaced order = orders.place("ann", 1200);

    outbox.drainTwice();

    assertThat(invoices.findByOrderId(order.id()))
        .extracting(Invoice::getAmountCents)
        .containsExactly(1200L);
    verify(api, times(2)).send(order, outbox.enqueued().get(0).id());
  }
}
