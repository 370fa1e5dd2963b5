package commitsend;

import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;

/** Finds the handler of a message's event type, and reads its payload. */
final class TypeTable<H> {
  private final Map<String, H> handlers = new ConcurrentHashMap<>();
  private volatile H otherwise;

  void on(String type, H handler) {
    Objects.requireNonNull(handler, "handler");
    if (handlers.putIfAbsent(Checks.type(type), handler) != null) {
      throw new IllegalArgumentException(
          "event type \"" + type + "\" is already registered. Hint: handle or ignore it only once");
    }
  }

  void otherwise(H handler) {
    if (otherwise != null) {
      throw new IllegalArgumentException(
          "a handler for other event types is already registered. Hint: call otherwise only once");
    }
    otherwise = Objects.requireNonNull(handler, "handler");
  }

  H find(ReceivedMessage message) {
    H handler = handlers.getOrDefault(message.type(), otherwise);
    if (handler == null) {
      throw new UnknownTypeException(message.type());
    }
    return handler;
  }

  static <T> T read(ReceivedMessage message, Class<T> type) {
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
