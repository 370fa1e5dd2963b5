package commitsend;

import java.util.List;
import java.util.regex.Pattern;

/** An error can quote a payload, which must not forge a line of the log output. */
final class LogText {
  private static final Pattern CONTROL = Pattern.compile("[\\p{Cc}\\p{Zl}\\p{Zp}]");

  private LogText() {}

  static String oneLine(String text) {
    return CONTROL
        .matcher(text.replace("\n", "\\n"))
        .replaceAll(found -> "\\\\u%04x".formatted((int) found.group().charAt(0)));
  }

  /** Returns {@code error}, or a copy with its stack traces if a message needs escaping. */
  static Throwable printable(Throwable error) {
    List<Throwable> causes = Errors.causes(error).toList();
    if (causes.stream().noneMatch(cause -> CONTROL.matcher(cause.toString()).find())) {
      return error;
    }
    Throwable copy = null;
    for (int i = causes.size() - 1; i >= 0; i--) {
      copy = escaped(causes.get(i), copy);
      for (Throwable suppressed : causes.get(i).getSuppressed()) {
        copy.addSuppressed(escaped(suppressed, null));
      }
    }
    return copy;
  }

  private static Throwable escaped(Throwable error, Throwable cause) {
    var copy = new Throwable(oneLine(error.toString()), cause);
    copy.setStackTrace(error.getStackTrace());
    return copy;
  }
}
