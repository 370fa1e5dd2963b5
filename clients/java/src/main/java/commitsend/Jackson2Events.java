package commitsend;

import com.fasterxml.jackson.annotation.JsonInclude;
import com.fasterxml.jackson.annotation.JsonSetter;
import com.fasterxml.jackson.annotation.Nulls;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.cfg.CoercionAction;
import com.fasterxml.jackson.databind.cfg.CoercionInputShape;
import com.fasterxml.jackson.databind.introspect.Annotated;
import com.fasterxml.jackson.databind.introspect.AnnotatedMember;
import com.fasterxml.jackson.databind.introspect.AnnotatedMethod;
import com.fasterxml.jackson.databind.introspect.NopAnnotationIntrospector;
import com.fasterxml.jackson.databind.type.LogicalType;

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

  /** Rejects null for a primitive. The mapper's own feature would reject an omitted zero too. */
  @Override
  public JsonSetter.Value findSetterInfo(Annotated annotated) {
    boolean rejects = false;
    if (annotated instanceof AnnotatedMember member) {
      Class<?> type =
          member instanceof AnnotatedMethod setter && setter.getParameterCount() == 1
              ? setter.getRawParameterType(0)
              : member.getRawType();
      rejects =
          type.isPrimitive() && !EventFields.omitsDefaults(inclusion, member.getDeclaringClass());
    }
    return rejects ? JsonSetter.Value.forValueNulls(Nulls.FAIL) : JsonSetter.Value.empty();
  }
}
