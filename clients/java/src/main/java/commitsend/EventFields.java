package commitsend;

import com.fasterxml.jackson.annotation.JsonInclude;
import java.lang.reflect.AnnotatedElement;
import java.util.Arrays;
import java.util.Objects;
import java.util.stream.Stream;

/** Decides which fields of an event are required, for both versions of Jackson. */
final class EventFields {
  private EventFields() {}

  /** Returns whether the mapper leaves out zero and false when it writes a {@code type}. */
  static boolean omitsDefaults(JsonInclude.Value mapperDefault, Class<?> type) {
    return mapperDefault.getValueInclusion() == JsonInclude.Include.NON_DEFAULT
        || Stream.<AnnotatedElement>concat(Stream.of(type), Arrays.stream(type.getDeclaredFields()))
            .map(element -> element.getAnnotation(JsonInclude.class))
            .filter(Objects::nonNull)
            .anyMatch(include -> include.value() == JsonInclude.Include.NON_DEFAULT);
  }

  /** Only a record's primitive is required: null and a bean's initial value can be intended. */
  static boolean isRequired(JsonInclude.Value mapperDefault, Class<?> owner, Class<?> field) {
    return owner.isRecord() && field.isPrimitive() && !omitsDefaults(mapperDefault, owner);
  }
}
