package commitsend;

import java.sql.Connection;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;

/**
 * Passes each message to the handler of its {@linkplain ReceivedMessage#type type}. An unknown type
 * and an unreadable payload throw {@link PermanentException}, which dead-letters the message. Each
 * registration changes this table and returns it.
 */
public final class EventHandlers implements MessageHandler {
  private final Map<String, MessageHandler> handlers = new ConcurrentHashMap<>();
  private volatile MessageHandler otherwise;

  /** Starts with no handlers. */
  public EventHandlers() {}

  /**
   * Registers the handler of a type. {@code payload} is a record or bean that is read from JSON, or
   * {@code String} or {@code byte[]}.
   *
   * @throws IllegalArgumentException if the type is empty or already registered
   */
  public <T> EventHandlers on(String type, Class<T> payload, EventHandler<? super T> handler) {
    Objects.requireNonNull(payload, "payload");
    Objects.requireNonNull(handler, "handler");
    return on(type, (message, tx) -> handler.handle(read(message, payload), tx, message));
  }

  /** Registers a handler that reads the payload itself. It also receives tombstones. */
  public EventHandlers on(String type, MessageHandler handler) {
    Objects.requireNonNull(handler, "handler");
    if (handlers.putIfAbsent(Checks.type(type), handler) != null) {
      throw new IllegalArgumentException(
          "event type \"" + type + "\" is already registered. Hint: handle or ignore it only once");
    }
    return this;
  }

  /** Acknowledges the messages of these types without reading them. */
  public EventHandlers ignore(String... types) {
    for (String type : types) {
      on(type, (message, tx) -> {});
    }
    return this;
  }

  /** Registers the handler for all other types. */
  public EventHandlers otherwise(MessageHandler handler) {
    if (otherwise != null) {
      throw new IllegalArgumentException(
          "a handler for other event types is already registered. Hint: call otherwise only once");
    }
    otherwise = Objects.requireNonNull(handler, "handler");
    return this;
  }

  @Override
  public void handle(ReceivedMessage message, Connection tx) throws Exception {
    MessageHandler handler = handlers.getOrDefault(message.type(), otherwise);
    if (handler == null) {
      throw new PermanentException(
          "no handler for event type \"%s\". Hint: add a handler, or ignore the type"
              .formatted(message.type()));
    }
    handler.handle(message, tx);
  }

  private static <T> T read(ReceivedMessage message, Class<T> type) {
    if (message.isTombstone()) {
      throw unreadable(message, type, "the message is a tombstone", null);
    }
    T event;
    try {
      event = message.event(type);
    } catch (RuntimeException e) {
      throw unreadable(message, type, e.getMessage(), e);
    }
    if (event == null) {
      throw unreadable(message, type, "it is null", null);
    }
    return event;
  }

  private static PermanentException unreadable(
      ReceivedMessage message, Class<?> type, String reason, Throwable cause) {
    return new PermanentException(
        "the payload of event type \"%s\" is not a valid %s: %s"
            .formatted(message.type(), type.getSimpleName(), reason),
        cause);
  }
}
