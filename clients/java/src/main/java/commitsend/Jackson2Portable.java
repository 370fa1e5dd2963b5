package commitsend;

import com.fasterxml.jackson.core.JsonGenerator;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.SerializerProvider;
import com.fasterxml.jackson.databind.module.SimpleModule;
import java.io.IOException;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.util.function.Function;

/** Portable JSON with Jackson 2. */
final class Jackson2Portable extends Jackson2Serializer.FiniteNumbers {
  private Jackson2Portable(JsonGenerator generator) {
    super(generator);
  }

  static JsonSerializer of(ObjectMapper mapper) {
    var times = new SimpleModule(PortableJson.class.getName());
    Portable.TIMES.forEach((type, text) -> times.addSerializer(type, asText(text)));
    return new Jackson2Serializer(mapper.copy().registerModule(times), Jackson2Portable::new);
  }

  private static com.fasterxml.jackson.databind.JsonSerializer<Object> asText(
      Function<Object, String> text) {
    return new com.fasterxml.jackson.databind.JsonSerializer<>() {
      @Override
      public void serialize(Object value, JsonGenerator json, SerializerProvider provider)
          throws IOException {
        json.writeString(text.apply(value));
      }
    };
  }

  @Override
  public void writeNumber(BigDecimal value) throws IOException {
    writeString(value == null ? null : value.toPlainString());
  }

  @Override
  public void writeNumber(BigInteger value) throws IOException {
    if (value == null || Portable.isSafe(value)) {
      super.writeNumber(value);
    } else {
      writeString(value.toString());
    }
  }

  @Override
  public void writeNumber(long value) throws IOException {
    if (Portable.isSafe(value)) {
      super.writeNumber(value);
    } else {
      writeString(Long.toString(value));
    }
  }

  @Override
  public void writeArray(long[] values, int offset, int length) throws IOException {
    writeStartArray(values, length);
    for (int i = offset; i < offset + length; i++) {
      writeNumber(values[i]);
    }
    writeEndArray();
  }
}
