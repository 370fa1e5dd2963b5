package shop;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import commitsend.TestOutbox;
import java.util.List;
import org.junit.jupiter.api.RepeatedTest;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.dao.DataAccessException;
import org.springframework.transaction.annotation.Transactional;

/** Tests in a transaction with JPA, for the fake and for a real database. */
@Transactional
abstract class Billing {
  @Autowired Shop.Orders orders;
  @Autowired Invoices invoices;
  @Autowired TestOutbox outbox;

  private List<Long> invoiced() {
    return invoices.findAll().stream().map(invoice -> invoice.id).sorted().toList();
  }

  @RepeatedTest(2)
  void placedOrderIsInvoicedOnce() throws Exception {
    outbox.subscribe((message, tx) -> {}, System.getenv("TOPIC"));
    orders.place(42);
    assertEquals(1, outbox.enqueued().size());
    assertEquals(2, outbox.drainTwice());
    assertEquals(List.of(42L), invoiced());
  }

  @Test
  void failedHandlerLeavesTheTestsOwnWork() throws Exception {
    invoices.save(new Shop.Invoice());
    orders.place(-1);
    assertThrows(DataAccessException.class, outbox::drain);
    assertEquals(List.of(0L), invoiced());
    assertEquals(1, outbox.drain());
    assertEquals(List.of(-1L, 0L), invoiced());
  }
}
