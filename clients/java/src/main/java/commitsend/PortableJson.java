package commitsend;

import tools.jackson.databind.json.JsonMapper;

/**
 * Writes the JSON that the packages of all languages share. Decimals, and integers beyond 2^53 - 1,
 * are strings. A point in time is RFC 3339 in UTC, and bytes are base64. It rejects NaN and
 * infinity.
 */
public final class PortableJson implements JsonSerializer {
  private final JsonSerializer jackson;

  /** Uses the default serializer's settings for everything else. */
  public PortableJson() {
    jackson = DefaultJson.create(true);
  }

  /**
   * Uses a copy of the application's mapper for everything else. For a mapper of Jackson 2, call
   * {@link Jackson2Serializer#portable}.
   */
  public PortableJson(JsonMapper mapper) {
    jackson = Jackson3Portable.of(mapper);
  }

  @Override
  public byte[] serialize(Object value) {
    return jackson.serialize(value);
  }

  @Override
  public <T> T deserialize(byte[] json, Class<T> type) {
    return jackson.deserialize(json, type);
  }

  @Override
  public <T> T deserializeEvent(byte[] json, Class<T> type) {
    return jackson.deserializeEvent(json, type);
  }
}
