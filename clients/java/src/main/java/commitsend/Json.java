package commitsend;

import java.io.StringWriter;
import java.util.Map;
import java.util.function.Consumer;
import tools.jackson.core.JsonGenerator;
import tools.jackson.core.JsonParser;
import tools.jackson.core.ObjectReadContext;
import tools.jackson.core.ObjectWriteContext;
import tools.jackson.core.StreamReadConstraints;
import tools.jackson.core.json.JsonFactory;

/** JSON that the library itself reads and writes, independent of the user's serializer. */
final class Json {
  /** Creates its mapper on first use, so an application with its own serializer never loads it. */
  static final JsonSerializer DEFAULT =
      new JsonSerializer() {
        @Override
        public byte[] serialize(Object value) {
          return new Jackson3Serializer().serialize(value);
        }

        @Override
        public <T> T deserialize(byte[] json, Class<T> type) {
          return new Jackson3Serializer().deserialize(json, type);
        }
      };

  /** The base64 of a 16 MiB payload in a structured event exceeds Jackson 3.0's default limit. */
  private static final JsonFactory FACTORY =
      JsonFactory.builder()
          .streamReadConstraints(
              StreamReadConstraints.builder().maxStringLength(Integer.MAX_VALUE).build())
          .build();

  private Json() {}

  static JsonParser parser(byte[] json) {
    return FACTORY.createParser(ObjectReadContext.empty(), json);
  }

  static String object(Map<String, String> members) {
    return write(
        generator -> {
          generator.writeStartObject();
          members.forEach(generator::writeStringProperty);
          generator.writeEndObject();
        });
  }

  static String write(Consumer<JsonGenerator> content) {
    var out = new StringWriter();
    try (JsonGenerator generator = FACTORY.createGenerator(ObjectWriteContext.empty(), out)) {
      content.accept(generator);
    }
    return out.toString();
  }

  static void requireFinite(double value) {
    if (!Double.isFinite(value)) {
      throw new IllegalArgumentException("JSON cannot represent the number " + value);
    }
  }
}
