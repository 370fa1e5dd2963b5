package commitsend;

import java.util.ArrayList;
import java.util.Base64;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;

/**
 * Whose data to erase. A message matches if one key, header or id does. Each method adds to this
 * object and returns it. Not thread-safe.
 */
public final class Subjects {
  private final List<String> keys = new ArrayList<>();
  private final Map<String, List<String>> headers = new LinkedHashMap<>();
  private final List<String> ids = new ArrayList<>();
  private final List<String> topics = new ArrayList<>();

  /** Starts with no subjects. */
  public Subjects() {}

  /** Adds a message key. */
  public Subjects key(String key) {
    keys.add(Checks.text("key", key));
    return this;
  }

  /** Adds a key that was set as a number. */
  public Subjects key(long key) {
    return key(Long.toString(key));
  }

  /** Adds a key that was set as a UUID. */
  public Subjects key(UUID key) {
    return key(Objects.requireNonNull(key, "key").toString());
  }

  /** Adds a binary key. */
  public Subjects key(byte[] key) {
    return key(Base64.getEncoder().encodeToString(Objects.requireNonNull(key, "key")));
  }

  /** Adds a value of a header. */
  public Subjects header(String name, String value) {
    Checks.text("header \"" + Checks.text("header name", name) + "\"", value);
    headers.computeIfAbsent(name, unused -> new ArrayList<>()).add(value);
    return this;
  }

  /** Adds a message id. */
  public Subjects id(UUID id) {
    ids.add(Objects.requireNonNull(id, "id").toString());
    return this;
  }

  /** Limits the erasure to topics that match this pattern, or another one that was added. */
  public Subjects topic(String pattern) {
    topics.add(Checks.text("topic", pattern));
    return this;
  }

  String toJson() {
    return Json.write(Map.of("keys", keys, "headers", headers, "ids", ids, "topics", topics));
  }
}
