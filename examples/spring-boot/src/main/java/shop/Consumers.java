package shop;

import commitsend.EventHandlers;
import commitsend.Inbox;
import commitsend.InboxConsumer;
import commitsend.KafkaSource;
import commitsend.TransactionRunner;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;

/** Spring starts and stops each consumer with the application. */
@Configuration
class Consumers {
  @Bean
  KafkaSource orderEvents(@Value("${BROKER_URL:inbox:}") String url) {
    return KafkaSource.of(url, "orders");
  }

  @Bean
  InboxConsumer billing(TransactionRunner runner, KafkaSource source, BillingService billing) {
    var handlers = new EventHandlers();
    handlers.on(OrderPlaced.TYPE, OrderPlaced.class, (order, tx, msg) -> billing.invoice(order));
    return InboxConsumer.builder(new Inbox("billing", runner), source).start(handlers);
  }

  @Bean
  InboxConsumer receipts(TransactionRunner runner, KafkaSource source, ReceiptClient api) {
    var handlers = EventHandlers.withoutTransaction();
    handlers.on(
        OrderPlaced.TYPE, OrderPlaced.class, (order, delivery, msg) -> api.send(order, msg.id()));
    return InboxConsumer.builder(new Inbox("receipts", runner), source)
        .connections(2)
        .startWithoutTransaction(handlers);
  }
}
