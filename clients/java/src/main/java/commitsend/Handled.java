package commitsend;

import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.Base64;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;

/**
 * The messages whose handler runs on this thread. A handler may copy their headers to a follow-up,
 * which must not inherit those that describe the handled message itself.
 */
final class Handled {
  private static final String KEY_TYPE = "outbox-key-type";
  private static final Set<String> OF_PAYLOAD = Set.of(Message.TYPE, Message.TOMBSTONE);
  private static final Set<String> OF_KEY = Set.of(Message.KEY_ENCODING, KEY_TYPE);
  private static final Set<String> OF_DELIVERY =
      Set.of(
          "outbox-redelivery",
          "outbox-redrive",
          "outbox-store",
          "outbox-blocks-key",
          "outbox-occurrence");

  private static final ThreadLocal<Handled> CURRENT = new ThreadLocal<>();

  private final List<Envelope> messages;

  /** The payloads as JSON. A batch handler's follow-ups are compared with each of them. */
  private Map<Envelope, Object> parsed;

  private Handled(List<Envelope> messages) {
    this.messages = messages;
  }

  /** Returns the action that ends the handler's scope. */
  static Runnable enter(List<ReceivedMessage> messages) {
    Handled outer = CURRENT.get();
    CURRENT.set(new Handled(messages.stream().map(message -> message.envelope).toList()));
    return outer == null ? CURRENT::remove : () -> CURRENT.set(outer);
  }

  /** Returns whether a message that is being handled has this header. */
  static boolean hasHeader(String name, String value) {
    Handled current = CURRENT.get();
    return current != null && !current.with(name, value).isEmpty();
  }

  /** Removes the headers that {@code followUp} has only copied, and that do not describe it. */
  static void dropInherited(Map<String, String> headers, Message followUp, byte[] payload) {
    Handled current = CURRENT.get();
    if (current != null) {
      headers
          .entrySet()
          .removeIf(header -> current.drops(header.getKey(), header.getValue(), followUp, payload));
    }
  }

  private boolean drops(String name, String value, Message followUp, byte[] payload) {
    if (!OF_PAYLOAD.contains(name) && !OF_KEY.contains(name) && !OF_DELIVERY.contains(name)
        || followUp.setsItself(name)) {
      return false;
    }
    List<Envelope> sources = with(name, value);
    if (sources.isEmpty()) {
      return false;
    }
    if (OF_PAYLOAD.contains(name)) {
      return !hasPayload(sources, payload);
    }
    return OF_DELIVERY.contains(name)
        || sources.stream().noneMatch(source -> hasKey(source, followUp.key));
  }

  private List<Envelope> with(String name, String value) {
    return messages.stream().filter(message -> value.equals(message.headers.get(name))).toList();
  }

  private boolean hasPayload(List<Envelope> sources, byte[] payload) {
    if (sources.stream().anyMatch(source -> Arrays.equals(source.payload, payload))) {
      return true;
    }
    if (parsed == null) {
      parsed = new IdentityHashMap<>();
    }
    Object json = parse(payload);
    return sources.stream()
        .anyMatch(
            source -> json.equals(parsed.computeIfAbsent(source, each -> parse(each.payload))));
  }

  /** A payload that is not JSON equals nothing. */
  private static Object parse(byte[] payload) {
    try {
      return JsonValue.parse(payload).comparable();
    } catch (IllegalArgumentException notJson) {
      return new Object();
    }
  }

  /** The source has decoded a binary key, and the outbox stores it encoded. */
  private static boolean hasKey(Envelope source, String key) {
    if (source.key == null || key == null) {
      return source.key == null && key == null;
    }
    return "base64".equals(source.headers.get(Message.KEY_ENCODING))
        ? key.equals(Base64.getEncoder().encodeToString(source.key))
        : Arrays.equals(source.key, key.getBytes(StandardCharsets.UTF_8));
  }
}
