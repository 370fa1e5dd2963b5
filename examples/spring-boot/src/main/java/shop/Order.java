package shop;

import jakarta.persistence.Entity;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.GenerationType;
import jakarta.persistence.Id;
import jakarta.persistence.Table;

@Entity
@Table(name = "orders")
class Order {
  @Id
  @GeneratedValue(strategy = GenerationType.IDENTITY)
  private Long id;

  private String customer;
  private long amountCents;

  protected Order() {}

  Order(String customer, long amountCents) {
    this.customer = customer;
    this.amountCents = amountCents;
  }

  Long getId() {
    return id;
  }
}
