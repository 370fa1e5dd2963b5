package commitsend;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** Writes the report for {@code inbox_run_report}, and acts on its response. */
final class Reporter {
  private static final int OLDEST_MAX = 3;
  private static final int TOPICS_BYTES_MAX = 7000;

  private final State state;
  private final Source source;
  private Long sequence;
  private List<String> warnings = List.of();

  Reporter(State state, Source source) {
    this.state = state;
    this.source = source;
  }

  String write() {
    List<Attempt.Running> running = state.workers.running();
    List<String> topics = source.names().stream().filter(name -> !name.isBlank()).toList();
    var report = new LinkedHashMap<String, Object>();
    report.put("source", state.hasBroker ? source.kind() : "inbox");
    // A partial list would make the database warn about the other topics.
    report.put("topics", Json.writeAscii(topics).length() <= TOPICS_BYTES_MAX ? topics : List.of());
    report.put("start", state.hasBroker ? source.start() : null);
    report.put("workers", state.settings.workers());
    report.put("running", running.size());
    report.put("oldest", running.stream().limit(OLDEST_MAX).map(Reporter::describe).toList());
    report.put("sequence", sequence);
    report.put("types", state.activity.report());
    return Json.writeAscii(report);
  }

  /** Call this after the commit. A sequence that was rolled back would look like a restore. */
  void accept(String json) {
    Map<String, JsonValue> response = JsonValue.parse(json).members();
    String number = response.get("sequence").text();
    sequence = number == null ? null : Long.valueOf(number);
    List<String> latest =
        response.get("warnings").elements().stream().map(JsonValue::text).toList();
    latest.stream().filter(text -> !warnings.contains(text)).forEach(state.settings::warnVerbatim);
    warnings = latest;
    boolean paused = Boolean.parseBoolean(response.get("paused").text());
    if (paused != state.paused) {
      state.paused = paused;
      state.updateSuspension();
      state.settings.logPause(paused);
    }
  }

  private static Map<String, Object> describe(Attempt.Running running) {
    Envelope message = running.message();
    return Map.of(
        "id", message.id.toString(), "type", Activity.typeOf(message), "ms", running.millis());
  }
}
