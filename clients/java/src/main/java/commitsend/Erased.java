package commitsend;

import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;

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
    JsonNode counts = JsonMapper.shared().readTree(json);
    return new Erased(
        counts.required("messages").asLong(),
        counts.required("unsent").asLong(),
        counts.required("timers").asLong(),
        counts.required("prepared").asLong(),
        counts.required("edits").asLong(),
        counts.required("dead_letters").asLong());
  }
}
