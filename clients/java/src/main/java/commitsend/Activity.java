package commitsend;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** The counts and durations of each event type since the process started. */
final class Activity {
  private static final int TYPES_MAX = 100;
  private static final int NAME_BYTES_MAX = 255;

  /** With the other fields, a report stays within the 32 KiB that the database accepts. */
  private static final int JSON_BYTES_MAX = 20_000;

  private record Name(String topic, String type) {}

  private static final class Totals {
    long applied;
    long failed;
    long nanos;
    long maxNanos;
  }

  private final Map<Name, Totals> types = new LinkedHashMap<>();

  /** Returns the event type as reports and failures name it. It is empty if there is none. */
  static String typeOf(Envelope message) {
    return LogText.storable(Message.typeOf(message.headers, ""), NAME_BYTES_MAX);
  }

  void record(Envelope message, boolean applied, long nanos) {
    var name = new Name(LogText.storable(message.topic, NAME_BYTES_MAX), typeOf(message));
    synchronized (this) {
      if (types.size() < TYPES_MAX || types.containsKey(name)) {
        Totals totals = types.computeIfAbsent(name, added -> new Totals());
        totals.applied += applied ? 1 : 0;
        totals.failed += applied ? 0 : 1;
        totals.nanos += nanos;
        totals.maxNanos = Math.max(totals.maxNanos, nanos);
      }
    }
  }

  synchronized List<?> report() {
    var rows = new ArrayList<Map<String, Object>>();
    int room = JSON_BYTES_MAX;
    for (Name name : types.keySet()) {
      Totals totals = types.get(name);
      Map<String, Object> row =
          Map.of(
              "topic", name.topic,
              "type", name.type,
              "applied", totals.applied,
              "failed", totals.failed,
              "total_ms", totals.nanos / 1_000_000,
              "max_ms", totals.maxNanos / 1_000_000);
      room -= Json.writeAscii(row).length() + 1;
      if (room >= 0) {
        rows.add(row);
      }
    }
    return rows;
  }
}
