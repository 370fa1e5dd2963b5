package commitsend;

import java.util.Objects;

/** The table of event types that {@link EventHandlers#withoutTransaction} returns. */
public final class DeliveryHandlers implements DeliveryHandler {
  /** Handles an event of one type. */
  @FunctionalInterface
  public interface Typed<T> {
    /** Like {@link DeliveryHandler#handle}, with the deserialized payload, which is never null. */
    void handle(T event, Delivery delivery, ReceivedMessage message) throws Exception;
  }

  private final TypeTable<DeliveryHandler> table = new TypeTable<>();

  DeliveryHandlers() {}

  /**
   * Registers the handler of a type, like {@link EventHandlers#on(String, Class, EventHandler)}.
   */
  public <T> DeliveryHandlers on(String type, Class<T> payload, Typed<? super T> handler) {
    Objects.requireNonNull(payload, "payload");
    Objects.requireNonNull(handler, "handler");
    return on(
        type,
        (message, delivery) -> handler.handle(TypeTable.read(message, payload), delivery, message));
  }

  /** Registers a handler that reads the payload itself. It also receives tombstones. */
  public DeliveryHandlers on(String type, DeliveryHandler handler) {
    table.on(type, handler);
    return this;
  }

  /** Acknowledges the messages of these types without reading them. */
  public DeliveryHandlers ignore(String... types) {
    for (String type : types) {
      on(type, (message, delivery) -> {});
    }
    return this;
  }

  /** Registers the handler for all other types. */
  public DeliveryHandlers otherwise(DeliveryHandler handler) {
    table.otherwise(handler);
    return this;
  }

  @Override
  public void handle(ReceivedMessage message, Delivery delivery) throws Exception {
    table.find(message).handle(message, delivery);
  }
}
