package shop;

import commitsend.Message;
import commitsend.spring.SpringOutbox;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;

@Service
class OrderService {
  private final OrderRepository orders;
  private final SpringOutbox outbox;

  OrderService(OrderRepository orders, SpringOutbox outbox) {
    this.orders = orders;
    this.outbox = outbox;
  }

  @Transactional
  public OrderPlaced place(String customer, long amountCents) {
    Order order = orders.save(new Order(customer, amountCents));
    var placed = new OrderPlaced(order.getId(), customer, amountCents);
    outbox.enqueue(Message.of("orders", placed).type(OrderPlaced.TYPE).key(order.getId()));
    return placed;
  }
}
