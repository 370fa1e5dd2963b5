package shop;

import jakarta.persistence.Entity;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.GenerationType;
import jakarta.persistence.Id;
import jakarta.persistence.Table;

@Entity
@Table(name = "invoices")
class Invoice {
  @Id
  @GeneratedValue(strategy = GenerationType.IDENTITY)
  private Long id;

  private long orderId;
  private long amountCents;

  protected Invoice() {}

  Invoice(long orderId, long amountCents) {
    this.orderId = orderId;
    this.amountCents = amountCents;
  }

  long getAmountCents() {
    return amountCents;
  }
}
