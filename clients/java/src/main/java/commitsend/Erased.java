package commitsend;

import java.util.Map;

/**
 * What an erasure has removed, or would remove.
 *
 * @param messages messages, including those that are kept past the retention
 * @param unsent of those, the messages that a destination had not been sent. They are discarded.
 * @param timers timers
 * @param prepared prepared messages
 * @param edits edited copies
 * @param deadLetters consumers' dead letters and deferred messages
 */
public record Erased(
    long messages, long unsent, long timers, long prepared, long edits, long deadLetters) {
  static Erased parse(String json) {
    Map<String, JsonValue> counts = JsonValue.parse(json).members();
    return new Erased(
        count(counts, "messages"),
        count(counts, "unsent"),
        count(counts, "timers"),
        count(counts, "prepared"),
        count(counts, "edits"),
        count(counts, "dead_letters"));
  }

  private static long count(Map<String, JsonValue> counts, String name) {
    return Long.parseLong(counts.get(name).text());
  }
}
