package shop;

import commitsend.EventHandlers;
import commitsend.Inbox;
import commitsend.InboxConsumer;
import commitsend.KafkaSource;
import commitsend.Message;
import commitsend.TransactionRunner;
import commitsend.spring.SpringOutbox;
import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import java.time.Instant;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;

@SpringBootApplication
class Shop {
  /** A bean, because Jackson 2.14 cannot read a record with a naming strategy. */
  static class OrderPlaced {
    public long orderId;
    public Instant placedAt = Instant.EPOCH;
  }

  @Entity(name = "invoice")
  static class Invoice {
    @Id long id;
  }

  @RestController
  static class Orders {
    @Autowired SpringOutbox outbox;

    @Value("${TOPIC}")
    String topic;

    @PostMapping("/orders/{id}")
    @Transactional
    public void place(@PathVariable("id") long id) {
      var placed = new OrderPlaced();
      placed.orderId = id;
      outbox.enqueue(Message.of(topic, placed).type("order.placed").key(id));
    }
  }

  /** Every slice loads this bean, also one without repositories. */
  @Bean
  InboxConsumer billing(
      TransactionRunner transactions,
      ObjectProvider<Invoices> invoices,
      @Value("${BROKER_URL}") String broker,
      @Value("${TOPIC}") String topic) {
    var handlers =
        new EventHandlers()
            .on(
                "order.placed",
                OrderPlaced.class,
                (order, tx, message) -> {
                  var invoice = new Invoice();
                  invoice.id = order.orderId;
                  invoices.getObject().save(invoice);
                  if (order.orderId < 0 && message.attempt() == 1) {
                    // Throws in a @Transactional method, which marks the transaction for rollback.
                    invoices.getObject().deleteById(null);
                  }
                });
    var inbox = new Inbox(topic, transactions);
    return InboxConsumer.builder(inbox, KafkaSource.of(broker, topic)).start(handlers);
  }
}
