package commitsend;

/** Handles a message without a transaction. Several workers call the same handler concurrently. */
@FunctionalInterface
public interface DeliveryHandler {
  /**
   * Runs at least once for each message, and holds no connection. Pass {@link ReceivedMessage#id}
   * to other services as the idempotency key. Returning marks the message as applied, and
   * exceptions count as those of a {@link MessageHandler}. An interrupt asks the handler to throw.
   */
  void handle(ReceivedMessage message, Delivery delivery) throws Exception;
}
