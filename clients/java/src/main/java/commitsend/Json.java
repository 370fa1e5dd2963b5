package commitsend;

import java.util.List;
import java.util.Map;

/** Writes the library's own JSON. It uses no Jackson, whose version the application chooses. */
final class Json {
  /** A number or a point in time has no representation. */
  static final class OutOfRange extends IllegalArgumentException {
    private static final long serialVersionUID = 1L;

    final boolean time;

    OutOfRange(String message, boolean time) {
      super(message);
      this.time = time;
    }
  }

  private Json() {}

  /** Writes maps with text keys, lists, strings, integers, booleans and null. */
  static String write(Object value) {
    var out = new StringBuilder();
    append(out, value);
    return out.toString();
  }

  /** Like {@link #write}, for a database with any encoding. */
  static String writeAscii(Object value) {
    var out = new StringBuilder();
    write(value)
        .chars()
        .forEach(c -> out.append(c < 127 ? (Object) (char) c : "\\u%04x".formatted(c)));
    return out.toString();
  }

  static void requireFinite(double value) {
    if (!Double.isFinite(value)) {
      throw new OutOfRange("JSON cannot represent the number " + value, false);
    }
  }

  private static void append(StringBuilder out, Object value) {
    String separator = "";
    if (value instanceof Map<?, ?> members) {
      out.append('{');
      for (var member : members.entrySet()) {
        quote(out.append(separator), (String) member.getKey());
        append(out.append(':'), member.getValue());
        separator = ",";
      }
      out.append('}');
    } else if (value instanceof List<?> elements) {
      out.append('[');
      for (Object element : elements) {
        append(out.append(separator), element);
        separator = ",";
      }
      out.append(']');
    } else if (value instanceof String text) {
      quote(out, text);
    } else if (value instanceof Integer || value instanceof Long) {
      out.append(value);
    } else {
      out.append((Boolean) value);
    }
  }

  private static void quote(StringBuilder out, String text) {
    out.append('"');
    int copied = 0;
    for (int i = 0; i < text.length(); i++) {
      char c = text.charAt(i);
      if (c < ' ' || c == '"' || c == '\\') {
        int known = JsonValue.UNESCAPED.indexOf(c);
        out.append(text, copied, i).append('\\');
        out.append(known >= 0 ? JsonValue.ESCAPED.charAt(known) : "u%04x".formatted((int) c));
        copied = i + 1;
      }
    }
    out.append(text, copied, text.length()).append('"');
  }
}
