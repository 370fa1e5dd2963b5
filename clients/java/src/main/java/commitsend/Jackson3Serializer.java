package commitsend;

import java.io.ByteArrayOutputStream;
import java.util.Objects;
import java.util.function.UnaryOperator;
import tools.jackson.core.JsonGenerator;
import tools.jackson.core.util.JsonGeneratorDelegate;
import tools.jackson.databind.ObjectMapper;
import tools.jackson.databind.json.JsonMapper;

/**
 * A serializer for Jackson 3. It rejects NaN and infinity, which Jackson would turn into strings.
 */
public final class Jackson3Serializer implements JsonSerializer {
  private final ObjectMapper mapper;
  private final UnaryOperator<JsonGenerator> numbers;
  private volatile ObjectMapper events;

  /** Uses Jackson's default settings. */
  public Jackson3Serializer() {
    this(JsonMapper.shared());
  }

  /** Uses the application's mapper. */
  public Jackson3Serializer(ObjectMapper mapper) {
    this(mapper, FiniteNumbers::new);
  }

  Jackson3Serializer(ObjectMapper mapper, UnaryOperator<JsonGenerator> numbers) {
    this.mapper = Objects.requireNonNull(mapper, "mapper");
    this.numbers = numbers;
  }

  @Override
  public byte[] serialize(Object value) {
    var out = new ByteArrayOutputStream();
    try (JsonGenerator generator = numbers.apply(mapper.createGenerator(out))) {
      mapper.writeValue(generator, value);
    }
    return out.toByteArray();
  }

  @Override
  public <T> T deserialize(byte[] json, Class<T> type) {
    return mapper.readValue(json, type);
  }

  @Override
  public <T> T deserializeEvent(byte[] json, Class<T> type) {
    if (events == null) {
      events = Jackson3Events.copyOf(mapper);
    }
    return events.readValue(json, type);
  }

  static class FiniteNumbers extends JsonGeneratorDelegate {
    FiniteNumbers(JsonGenerator generator) {
      super(generator, false);
    }

    @Override
    public JsonGenerator writeNumber(double value) {
      Json.requireFinite(value);
      return super.writeNumber(value);
    }

    @Override
    public JsonGenerator writeNumber(float value) {
      Json.requireFinite(value);
      return super.writeNumber(value);
    }

    @Override
    public JsonGenerator writeArray(double[] values, int offset, int length) {
      for (int i = offset; i < offset + length; i++) {
        Json.requireFinite(values[i]);
      }
      return super.writeArray(values, offset, length);
    }
  }
}
