package commitsend;

import com.fasterxml.jackson.core.JsonGenerator;
import com.fasterxml.jackson.core.util.JsonGeneratorDelegate;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.SerializationFeature;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.Objects;
import java.util.function.UnaryOperator;

/** A serializer for applications on Jackson 2. It rejects NaN and infinity. */
public final class Jackson2Serializer implements JsonSerializer {
  private final ObjectMapper mapper;
  private final UnaryOperator<JsonGenerator> numbers;
  private volatile ObjectMapper events;

  /** Uses the application's mapper. */
  public Jackson2Serializer(ObjectMapper mapper) {
    this(mapper, FiniteNumbers::new);
  }

  Jackson2Serializer(ObjectMapper mapper, UnaryOperator<JsonGenerator> numbers) {
    this.mapper = Objects.requireNonNull(mapper, "mapper");
    this.numbers = numbers;
  }

  /** Returns a serializer like {@link PortableJson}, with a copy of the application's mapper. */
  public static JsonSerializer portable(ObjectMapper mapper) {
    return Jackson2Portable.of(mapper);
  }

  /** Uses the modules on the class path, and writes and reads as Jackson 3 does by default. */
  static JsonSerializer standard(boolean portable) {
    ObjectMapper mapper =
        new ObjectMapper()
            .findAndRegisterModules()
            .disable(SerializationFeature.WRITE_DATES_AS_TIMESTAMPS)
            .disable(SerializationFeature.WRITE_DURATIONS_AS_TIMESTAMPS)
            .disable(SerializationFeature.FAIL_ON_EMPTY_BEANS)
            .disable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
            .enable(DeserializationFeature.FAIL_ON_TRAILING_TOKENS);
    return portable ? portable(mapper) : new Jackson2Serializer(mapper);
  }

  @Override
  public byte[] serialize(Object value) {
    var out = new ByteArrayOutputStream();
    try (JsonGenerator generator = numbers.apply(mapper.createGenerator(out))) {
      mapper.writeValue(generator, value);
    } catch (IOException e) {
      throw new UncheckedIOException(e.getMessage(), e);
    }
    return out.toByteArray();
  }

  @Override
  public <T> T deserialize(byte[] json, Class<T> type) {
    return read(mapper, json, type);
  }

  @Override
  public <T> T deserializeEvent(byte[] json, Class<T> type) {
    if (events == null) {
      events = Jackson2Events.copyOf(mapper);
    }
    return read(events, json, type);
  }

  private static <T> T read(ObjectMapper mapper, byte[] json, Class<T> type) {
    try {
      return mapper.readValue(json, type);
    } catch (IOException e) {
      throw new UncheckedIOException(e.getMessage(), e);
    }
  }

  static class FiniteNumbers extends JsonGeneratorDelegate {
    FiniteNumbers(JsonGenerator generator) {
      super(generator, false);
    }

    @Override
    public void writeNumber(double value) throws IOException {
      Json.requireFinite(value);
      super.writeNumber(value);
    }

    @Override
    public void writeNumber(float value) throws IOException {
      Json.requireFinite(value);
      super.writeNumber(value);
    }

    @Override
    public void writeArray(double[] values, int offset, int length) throws IOException {
      for (int i = offset; i < offset + length; i++) {
        Json.requireFinite(values[i]);
      }
      super.writeArray(values, offset, length);
    }
  }
}
