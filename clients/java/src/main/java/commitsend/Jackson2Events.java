package commitsend;

import com.fasterxml.jackson.annotation.JsonInclude;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonToken;
import com.fasterxml.jackson.databind.BeanDescription;
import com.fasterxml.jackson.databind.DeserializationConfig;
import com.fasterxml.jackson.databind.DeserializationContext;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JsonDeserializer;
import com.fasterxml.jackson.databind.JsonMappingException;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.cfg.CoercionAction;
import com.fasterxml.jackson.databind.cfg.CoercionInputShape;
import com.fasterxml.jackson.databind.deser.BeanDeserializerModifier;
import com.fasterxml.jackson.databind.deser.std.DelegatingDeserializer;
import com.fasterxml.jackson.databind.introspect.AnnotatedMember;
import com.fasterxml.jackson.databind.introspect.NopAnnotationIntrospector;
import com.fasterxml.jackson.databind.module.SimpleModule;
import com.fasterxml.jackson.databind.type.LogicalType;
import java.io.IOException;

/** Configures Jackson 2 for {@link JsonSerializer#deserializeEvent}. */
final class Jackson2Events extends NopAnnotationIntrospector {
  private static final long serialVersionUID = 1L;

  private final JsonInclude.Value inclusion;

  private Jackson2Events(JsonInclude.Value inclusion) {
    this.inclusion = inclusion;
  }

  static ObjectMapper copyOf(ObjectMapper mapper) {
    ObjectMapper copy;
    try {
      copy = mapper.copy();
    } catch (IllegalStateException subclassWithoutCopy) {
      return mapper;
    }
    var fields = new Jackson2Events(copy.getSerializationConfig().getDefaultPropertyInclusion());
    copy.registerModule(
        new SimpleModule("commitsend.events").setDeserializerModifier(new Primitives()));
    copy.setConfig(copy.getDeserializationConfig().withInsertedAnnotationIntrospector(fields))
        .disable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
        .disable(DeserializationFeature.ACCEPT_FLOAT_AS_INT)
        .disable(DeserializationFeature.ADJUST_DATES_TO_CONTEXT_TIME_ZONE)
        .enable(DeserializationFeature.FAIL_ON_TRAILING_TOKENS)
        .coercionConfigFor(LogicalType.Textual)
        .setCoercion(CoercionInputShape.Integer, CoercionAction.Fail)
        .setCoercion(CoercionInputShape.Float, CoercionAction.Fail)
        .setCoercion(CoercionInputShape.Boolean, CoercionAction.Fail);
    return copy;
  }

  @Override
  public Boolean hasRequiredMarker(AnnotatedMember member) {
    return EventFields.isRequired(inclusion, member.getDeclaringClass(), member.getRawType())
        ? Boolean.TRUE
        : null;
  }

  private static final class Primitives extends BeanDeserializerModifier {
    private static final long serialVersionUID = 1L;

    @Override
    public JsonDeserializer<?> modifyDeserializer(
        DeserializationConfig config, BeanDescription type, JsonDeserializer<?> deserializer) {
      // The description cannot decide this: Jackson describes Long, Integer and Boolean as
      // primitives.
      Class<?> handled = deserializer.handledType();
      return handled != null && handled.isPrimitive() ? new NotNull(deserializer) : deserializer;
    }
  }

  /** Rejects null. The mapper's own feature for that would reject an omitted zero too. */
  private static final class NotNull extends DelegatingDeserializer {
    private static final long serialVersionUID = 1L;

    NotNull(JsonDeserializer<?> primitive) {
      super(primitive);
    }

    @Override
    protected JsonDeserializer<?> newDelegatingInstance(JsonDeserializer<?> primitive) {
      return new NotNull(primitive);
    }

    @Override
    public Object deserialize(JsonParser parser, DeserializationContext context)
        throws IOException {
      return parser.hasToken(JsonToken.VALUE_NULL)
          ? getNullValue(context)
          : super.deserialize(parser, context);
    }

    @Override
    public Object getNullValue(DeserializationContext context) throws JsonMappingException {
      return context.reportInputMismatch(this, "null is not a valid %s", handledType());
    }

    @Override
    public Object getAbsentValue(DeserializationContext context) throws JsonMappingException {
      return getDelegatee().getAbsentValue(context);
    }
  }
}
