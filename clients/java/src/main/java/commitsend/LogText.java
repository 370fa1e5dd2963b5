package commitsend;

import java.nio.ByteBuffer;
import java.nio.CharBuffer;
import java.nio.charset.CodingErrorAction;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** An error can quote a payload, which must not forge a line of the log output. */
final class LogText {
  private static final Pattern CONTROL = Pattern.compile("[\\p{Cc}\\p{Zl}\\p{Zp}]");

  private LogText() {}

  static String oneLine(String text) {
    return CONTROL
        .matcher(text.replace("\n", "\\n"))
        .replaceAll(found -> "\\\\u%04x".formatted((int) found.group().charAt(0)));
  }

  /** Returns the whole characters that fit into {@code bytesMax} of UTF-8, or null for null. */
  static String cut(String text, int bytesMax) {
    if (text == null || text.length() <= bytesMax / 3) {
      return text;
    }
    CharBuffer read = CharBuffer.wrap(text);
    StandardCharsets.UTF_8
        .newEncoder()
        .onMalformedInput(CodingErrorAction.REPLACE)
        .encode(read, ByteBuffer.allocate(bytesMax), true);
    return text.substring(0, read.position());
  }

  /** Replaces the characters that a database rejects, and cuts the text. */
  static String storable(String text, int bytesMax) {
    if (text.codePoints().allMatch(Checks::isStorable)) {
      return cut(text, bytesMax);
    }
    int[] points = text.codePoints().map(c -> Checks.isStorable(c) ? c : 0xfffd).toArray();
    return cut(new String(points, 0, points.length), bytesMax);
  }

  /** Returns {@code error}, or a copy with its stack traces if a message needs escaping. */
  static Throwable printable(Throwable error) {
    List<Throwable> causes = Errors.causes(error).toList();
    if (causes.stream()
        .flatMap(cause -> Stream.concat(Stream.of(cause), Stream.of(cause.getSuppressed())))
        .noneMatch(cause -> CONTROL.matcher(cause.toString()).find())) {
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
