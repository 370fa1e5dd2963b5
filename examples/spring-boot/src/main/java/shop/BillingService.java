package shop;

import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;

@Service
class BillingService {
  private final InvoiceRepository invoices;

  BillingService(InvoiceRepository invoices) {
    this.invoices = invoices;
  }

  @Transactional
  public void invoice(OrderPlaced order) {
    invoices.save(new Invoice(order.id(), order.amountCents()));
  }
}
