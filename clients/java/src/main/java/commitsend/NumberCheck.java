package commitsend;

import java.math.BigDecimal;
import java.math.RoundingMode;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.regex.Pattern;

/**
 * Detects that reading a payload has changed one of its numbers. It writes the result again and
 * compares the two documents, which works with every serializer and every setting of it.
 */
final class NumberCheck {
  private static final int EXACT_MAX = 10_000;
  private static final Pattern DISTANT_TIME = Pattern.compile("[+-]\\d{5,}-\\d\\d-\\d\\dT.*");

  /** Jackson 2 can write a time as its seconds, with nine decimals. */
  private static final Pattern SECONDS = Pattern.compile("-?\\d+\\.\\d{9}");

  private static final String ROUNDED =
      "is rounded. Hint: use long or BigDecimal for it, also in place of Object or a Map's value";
  private static final String DISTANT =
      "is read as seconds, which gives a year after 9999. Hint: if it has milliseconds, disable"
          + " Jackson's READ_DATE_TIMESTAMPS_AS_NANOSECONDS, or use long";

  /** A field of a class, with a kind of number that some types change. */
  private record Field(String eventType, Class<?> owner, long path, int changedBy) {}

  private final OnInexactNumber policy;
  private final Once warned = new Once();

  /** The fields that have held such a number. They spare later messages the comparison. */
  private final Set<Field> exact = ConcurrentHashMap.newKeySet();

  NumberCheck(OnInexactNumber policy) {
    this.policy = policy;
  }

  /** {@code value} is what {@code serializer} has read from the message. */
  void check(ReceivedMessage message, Object value, JsonSerializer serializer, Settings settings) {
    if (policy == OnInexactNumber.IGNORE || value == null) {
      return;
    }
    String type = message.type();
    byte[] payload = message.envelope.payload;
    List<Field> fields =
        Numbers.atRisk(payload).stream()
            .map(number -> new Field(type, value.getClass(), number.path(), number.changedBy()))
            .toList();
    // A field's type can depend on the message, so a failure is never left to earlier results.
    if (fields.isEmpty()
        || policy == OnInexactNumber.WARN && (exact.containsAll(fields) || !warned.isOpen(type))) {
      return;
    }
    String problem = problem(payload, value, serializer);
    if (problem == null) {
      fields.stream().limit(Math.max(0, EXACT_MAX - exact.size())).forEach(exact::add);
      return;
    }
    String text =
        "%s cannot hold a number of event type \"%s\": %s"
            .formatted(value.getClass().getSimpleName(), type, problem);
    if (policy == OnInexactNumber.FAIL) {
      throw new PermanentException(text);
    }
    if (warned.add(type)) {
      settings.warn(text + ". To dead-letter such messages, set onInexactNumber to FAIL");
    }
  }

  /** Returns null if no number has changed, or if the value cannot be written to find that out. */
  static String problem(byte[] payload, Object value, JsonSerializer serializer) {
    try {
      return compare("$", JsonValue.parse(payload), JsonValue.parse(serializer.serialize(value)));
    } catch (RuntimeException e) {
      return Errors.causes(e)
          .filter(Json.OutOfRange.class::isInstance)
          .findFirst()
          .map(cause -> "a field " + (((Json.OutOfRange) cause).time ? DISTANT : ROUNDED))
          .orElse(null);
    }
  }

  private static String compare(String path, JsonValue sent, JsonValue read) {
    String problem = null;
    if (sent.startsWith('{') && read.startsWith('{')) {
      Map<String, JsonValue> members = read.members();
      for (var member : sent.members().entrySet()) {
        if (problem == null && members.containsKey(member.getKey())) {
          problem =
              compare(
                  path + "." + member.getKey(), member.getValue(), members.get(member.getKey()));
        }
      }
    } else if (sent.startsWith('[') && read.startsWith('[')) {
      List<JsonValue> before = sent.elements();
      List<JsonValue> after = read.elements();
      for (int i = 0; problem == null && i < Math.min(before.size(), after.size()); i++) {
        problem = compare(path + "[" + i + "]", before.get(i), after.get(i));
      }
    } else if (!sent.startsWith('"') && !read.isNull()) {
      String change = change(Numbers.parse(sent.text()), sent.text(), read.text());
      problem = change == null ? null : path + " " + change;
    }
    return problem;
  }

  /** Ignores a difference that no type explains, such as the application's own conversion. */
  private static String change(BigDecimal sent, String sentText, String readText) {
    if (sent == null || readText.equals(sentText)) {
      return null;
    }
    int changedBy = Numbers.changedBy(sent);
    BigDecimal read = Numbers.parse(readText);
    if ((changedBy & Numbers.TIME) != 0
        && (DISTANT_TIME.matcher(readText).matches()
            || sent.equals(read) && SECONDS.matcher(readText).matches())) {
      return DISTANT;
    }
    if (read == null || read.equals(sent)) {
      return null;
    }
    int type = 0;
    if (read.doubleValue() == sent.doubleValue()) {
      type = Numbers.DOUBLE;
    } else if (read.compareTo(sent.setScale(0, RoundingMode.DOWN)) == 0) {
      type = Numbers.INTEGER;
    } else if (read.floatValue() == sent.floatValue()) {
      type = Numbers.FLOAT;
    }
    return (changedBy & type) != 0 ? ROUNDED : null;
  }
}
