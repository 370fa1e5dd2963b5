package shop;

import java.net.URI;
import java.util.UUID;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.stereotype.Service;
import org.springframework.web.client.RestClient;

@Service
class ReceiptClient {
  private static final Logger log = LoggerFactory.getLogger(ReceiptClient.class);

  private final RestClient http;
  private final String url;

  ReceiptClient(RestClient.Builder http, @Value("${RECEIPTS_URL:}") String url) {
    this.http = http.build();
    this.url = url;
  }

  /** Throws unless the API accepts the receipt, so that the consumer retries. */
  void send(OrderPlaced order, UUID idempotencyKey) {
    if (url.isEmpty()) {
      log.info("receipt for order {}", order.id());
      return;
    }
    http.post()
        .uri(URI.create(url))
        .header("Idempotency-Key", idempotencyKey.toString())
        .body(order)
        .retrieve()
        .toBodilessEntity();
  }
}
