package commitsend;

import com.fasterxml.jackson.annotation.JsonInclude;
import tools.jackson.databind.AnnotationIntrospector;
import tools.jackson.databind.DeserializationFeature;
import tools.jackson.databind.ObjectMapper;
import tools.jackson.databind.cfg.CoercionAction;
import tools.jackson.databind.cfg.CoercionInputShape;
import tools.jackson.databind.cfg.DateTimeFeature;
import tools.jackson.databind.cfg.MapperBuilder;
import tools.jackson.databind.cfg.MapperConfig;
import tools.jackson.databind.introspect.AnnotatedMember;
import tools.jackson.databind.introspect.NopAnnotationIntrospector;
import tools.jackson.databind.type.LogicalType;

/** Configures Jackson 3 for {@link JsonSerializer#deserializeEvent}. */
final class Jackson3Events extends NopAnnotationIntrospector {
  private static final long serialVersionUID = 1L;

  private Jackson3Events() {}

  static ObjectMapper copyOf(ObjectMapper mapper) {
    MapperBuilder<?, ?> copy = mapper.rebuild();
    return copy.annotationIntrospector(
            AnnotationIntrospector.pair(new Jackson3Events(), copy.annotationIntrospector()))
        .disable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
        .disable(DeserializationFeature.ACCEPT_FLOAT_AS_INT)
        .disable(DateTimeFeature.ADJUST_DATES_TO_CONTEXT_TIME_ZONE)
        .enable(DeserializationFeature.FAIL_ON_NULL_FOR_PRIMITIVES)
        .enable(DeserializationFeature.FAIL_ON_TRAILING_TOKENS)
        .withCoercionConfig(
            LogicalType.Textual,
            text ->
                text.setCoercion(CoercionInputShape.Integer, CoercionAction.Fail)
                    .setCoercion(CoercionInputShape.Float, CoercionAction.Fail)
                    .setCoercion(CoercionInputShape.Boolean, CoercionAction.Fail))
        .build();
  }

  @Override
  public Boolean hasRequiredMarker(MapperConfig<?> config, AnnotatedMember member) {
    Class<?> owner = member.getDeclaringClass();
    JsonInclude.Value inclusion = config.getDefaultPropertyInclusion(owner);
    return EventFields.isRequired(inclusion, owner, member.getRawType()) ? Boolean.TRUE : null;
  }
}
