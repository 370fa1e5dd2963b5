package commitsend;

import java.util.List;

/** Handles several messages without a transaction. Workers call the same handler concurrently. */
@FunctionalInterface
public interface BatchDeliveryHandler {
  /**
   * Like {@link DeliveryHandler#handle}, with one closing transaction for all messages. Those of a
   * key are in order. After an exception, all are tried again in smaller batches.
   */
  void handle(List<ReceivedMessage> messages, Delivery delivery) throws Exception;
}
