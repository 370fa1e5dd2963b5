package commitsend;

import java.math.BigDecimal;
import java.math.BigInteger;
import java.util.function.Function;
import tools.jackson.core.JsonGenerator;
import tools.jackson.core.json.JsonWriteFeature;
import tools.jackson.databind.SerializationContext;
import tools.jackson.databind.ValueSerializer;
import tools.jackson.databind.json.JsonMapper;
import tools.jackson.databind.module.SimpleModule;

/** Portable JSON with Jackson 3. */
final class Jackson3Portable extends Jackson3Serializer.FiniteNumbers {
  private Jackson3Portable(JsonGenerator generator) {
    super(generator);
  }

  static JsonSerializer standard() {
    return of(JsonMapper.shared());
  }

  static JsonSerializer of(JsonMapper mapper) {
    var times = new SimpleModule(PortableJson.class.getName());
    Portable.TIMES.forEach((type, text) -> times.addSerializer(type, asText(text)));
    return new Jackson3Serializer(
        mapper
            .rebuild()
            .addModule(times)
            .enable(JsonWriteFeature.COMBINE_UNICODE_SURROGATES_IN_UTF8)
            .build(),
        Jackson3Portable::new);
  }

  private static ValueSerializer<Object> asText(Function<Object, String> text) {
    return new ValueSerializer<>() {
      @Override
      public void serialize(Object value, JsonGenerator json, SerializationContext context) {
        json.writeString(text.apply(value));
      }
    };
  }

  @Override
  public JsonGenerator writeNumber(BigDecimal value) {
    return value == null ? writeNull() : writeString(value.toPlainString());
  }

  @Override
  public JsonGenerator writeNumber(BigInteger value) {
    return value == null || Portable.isSafe(value)
        ? super.writeNumber(value)
        : writeString(value.toString());
  }

  @Override
  public JsonGenerator writeNumber(long value) {
    return Portable.isSafe(value) ? super.writeNumber(value) : writeString(Long.toString(value));
  }

  @Override
  public JsonGenerator writeArray(long[] values, int offset, int length) {
    writeStartArray(values, length);
    for (int i = offset; i < offset + length; i++) {
      writeNumber(values[i]);
    }
    return writeEndArray();
  }
}
