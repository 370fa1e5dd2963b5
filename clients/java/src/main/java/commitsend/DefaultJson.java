package commitsend;

/**
 * The default serializer: Jackson 3 if it works, and otherwise Jackson 2. Spring Boot 3 pins a
 * version of jackson-annotations with which Jackson 3 cannot start.
 */
final class DefaultJson implements JsonSerializer {
  static final JsonSerializer INSTANCE = new DefaultJson();

  /** Created on first use, so an application with its own serializer never loads a mapper. */
  private volatile JsonSerializer jackson;

  private DefaultJson() {}

  @Override
  public byte[] serialize(Object value) {
    return jackson().serialize(value);
  }

  @Override
  public <T> T deserialize(byte[] json, Class<T> type) {
    return jackson().deserialize(json, type);
  }

  @Override
  public <T> T deserializeEvent(byte[] json, Class<T> type) {
    return jackson().deserializeEvent(json, type);
  }

  private JsonSerializer jackson() {
    if (jackson == null) {
      jackson = create(false);
    }
    return jackson;
  }

  /** A missing library is an {@code Error}, so that no consumer blames the message for it. */
  static JsonSerializer create(boolean portable) {
    try {
      JsonSerializer serializer = portable ? Jackson3Portable.standard() : new Jackson3Serializer();
      // Some mismatches of versions appear only when a class is introspected.
      serializer.deserialize(serializer.serialize(new Probe(1)), Probe.class);
      return serializer;
    } catch (LinkageError unusable) {
      if (Classpath.has("com.fasterxml.jackson.databind.ObjectMapper")) {
        return Jackson2Serializer.standard(portable);
      }
      var error =
          new NoClassDefFoundError(
              "no usable JSON library: Jackson 2 is absent, and Jackson 3 is absent or does not"
                  + " match the version of jackson-annotations. Hint: on Spring Boot 3, add"
                  + " spring-boot-starter-json. Elsewhere, add jackson-databind or set a"
                  + " JsonSerializer");
      error.initCause(unusable);
      throw error;
    }
  }

  /** Public, so that Jackson can use it from another module. */
  public record Probe(int number) {}
}
