package commitsend;

import java.nio.charset.StandardCharsets;
import java.time.OffsetDateTime;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;

/** The column {@code inbox_deferred.envelope}, which consumers in all languages read and write. */
final class StoredEnvelope {
  private StoredEnvelope() {}

  static byte[] write(Envelope message) {
    var rawHeaders = new ArrayList<List<String>>();
    message.rawHeaders.forEach((name, value) ->
        rawHeaders.add(
            Arrays.asList(name, value == null ? null : Base64.getEncoder().encodeToString(value))));
    var json = new LinkedHashMap<String, Object>();
    json.put("topic", message.topic);
    json.put("content_type", message.contentType);
    json.put("time", message.boundedTime().toString());
    json.put("tombstone", message.tombstone);
    json.put("headers", message.headers);
    json.put("raw_headers", rawHeaders);
    return Json.write(json).getBytes(StandardCharsets.UTF_8);
  }

  /** Sets the fields of {@code message}, or throws a runtime exception. */
  static void read(byte[] document, Envelope message) {
    Map<String, JsonValue> json = JsonValue.parse(document).members();
    json.values().removeIf(JsonValue::isNull);
    message.topic = Objects.requireNonNull(text(json, "topic"), "topic");
    message.contentType = text(json, "content_type");
    message.time =
        OffsetDateTime.parse(Objects.requireNonNull(text(json, "time"), "time")).toInstant();
    message.tombstone = "true".equals(text(json, "tombstone"));
    if (json.containsKey("headers")) {
      json.get("headers")
          .members()
          .forEach((name, value) -> message.headers.put(name, Objects.toString(value.text(), "")));
    }
    if (json.containsKey("raw_headers")) {
      for (JsonValue header : json.get("raw_headers").elements()) {
        List<JsonValue> pair = header.elements();
        String value = pair.get(1).text();
        message.rawHeaders.put(
            pair.get(0).text(), value == null ? null : Base64.getDecoder().decode(value));
      }
    }
  }

  private static String text(Map<String, JsonValue> json, String name) {
    return json.containsKey(name) ? json.get(name).text() : null;
  }
}
