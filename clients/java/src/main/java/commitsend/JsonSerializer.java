package commitsend;

/** Converts payloads to and from JSON. Implementations must be thread-safe. */
public interface JsonSerializer {
  /** Returns {@code value} as UTF-8 JSON, or throws if it has no JSON representation. */
  byte[] serialize(Object value);

  /** Returns {@code json} as a {@code type}, or throws if it is invalid for that type. */
  <T> T deserialize(byte[] json, Class<T> type);
}
