package commitsend;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.Map;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;

/** The limits of what a consumer stores for operators. */
class ReportsTest {
  private static Throwable thrownIn(String library, String text, Throwable cause) {
    var error = new IllegalStateException(text, cause);
    error.setStackTrace(
        IntStream.range(0, 500)
            .mapToObj(n -> new StackTraceElement(n == 400 ? "shop.Billing" : library, "m", "F", n))
            .toArray(StackTraceElement[]::new));
    return error;
  }

  @Test
  void longTraceKeepsTheThrowTheApplicationAndEachCause() {
    Throwable root = thrownIn("shop.Recursion", "root\n\tat forged\ud800", null);
    String trace = StackTraces.print(thrownIn("org.hibernate.Flush", "😀".repeat(9000), root));
    assertTrue(MemorySource.bytes(trace).length <= 8192);
    assertTrue(trace.codePoints().allMatch(Checks::isStorable));
    for (String part :
        List.of(
            "😀\n\tat org.hibernate.Flush.m(F:0)\n",
            "\t...\n\tat shop.Billing.m(F:400)\n",
            "\nCaused by: java.lang.IllegalStateException: root\\n",
            "\tat shop.Recursion.m(F:0)\n")) {
      assertTrue(trace.contains(part), part);
    }
  }

  @Test
  void typesAreBoundedInNumberAndSize() {
    assertEquals(100, reportOfManyTypes("").size());
    String json = Json.writeAscii(reportOfManyTypes("\0é😀".repeat(300)));
    assertTrue(json.length() > 10_000 && json.length() <= 20_001);
    assertTrue(json.chars().allMatch(c -> c < 127) && !json.contains("\\u0000"));
  }

  private static List<?> reportOfManyTypes(String suffix) {
    var activity = new Activity();
    for (int n = 0; n < 200; n++) {
      var message = new Envelope(Map.of(), null, new byte[0], "ce_", null);
      message.topic = "orders";
      message.headers.put(Message.TYPE, n + suffix);
      activity.record(message, true, 1);
    }
    return activity.report();
  }
}
