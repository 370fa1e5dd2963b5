package commitsend;

import com.fasterxml.jackson.core.JsonGenerator;
import com.fasterxml.jackson.core.util.JsonGeneratorDelegate;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.Objects;

/** A serializer for applications on Jackson 2. It rejects NaN and infinity. */
public final class Jackson2Serializer implements JsonSerializer {
  private final ObjectMapper mapper;

  /** Uses the application's mapper. */
  public Jackson2Serializer(ObjectMapper mapper) {
    this.mapper = Objects.requireNonNull(mapper, "mapper");
  }

  @Override
  public byte[] serialize(Object value) {
    var out = new ByteArrayOutputStream();
    try (JsonGenerator generator = new FiniteNumbers(mapper.createGenerator(out))) {
      mapper.writeValue(generator, value);
    } catch (IOException e) {
      throw new UncheckedIOException(e.getMessage(), e);
    }
    return out.toByteArray();
  }

  @Override
  public <T> T deserialize(byte[] json, Class<T> type) {
    try {
      return mapper.readValue(json, type);
    } catch (IOException e) {
      throw new UncheckedIOException(e.getMessage(), e);
    }
  }

  private static final class FiniteNumbers extends JsonGeneratorDelegate {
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
