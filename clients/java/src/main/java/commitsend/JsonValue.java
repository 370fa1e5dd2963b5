package commitsend;

import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;

/**
 * A value inside a valid JSON document, with its exact bytes. The library reads its own JSON with
 * this class. Each method throws {@code IllegalArgumentException} for unexpected input.
 */
final class JsonValue {
  static final String ESCAPED = "\"\\/bfnrt";
  static final String UNESCAPED = "\"\\/\b\f\n\r\t";
  private static final int MAX_DEPTH = 1000;

  private final byte[] json;
  private final int start;
  private final int end;

  private JsonValue(byte[] json, int start, int end) {
    this.json = json;
    this.start = start;
    this.end = end;
  }

  static JsonValue parse(byte[] json) {
    boolean byteOrderMark =
        json.length > 2
            && json[0] == (byte) 0xef
            && json[1] == (byte) 0xbb
            && json[2] == (byte) 0xbf;
    var scanner = new Scanner(json, byteOrderMark ? 3 : 0);
    JsonValue value = scanner.value(0, null);
    scanner.skipSpace();
    scanner.require(scanner.position == json.length);
    return value;
  }

  static JsonValue parse(String json) {
    return parse(json.getBytes(StandardCharsets.UTF_8));
  }

  boolean isNull() {
    return json[start] == 'n';
  }

  boolean startsWith(char first) {
    return json[start] == first;
  }

  byte[] bytes() {
    return Arrays.copyOfRange(json, start, end);
  }

  /** Returns a string's content, null for null, and the JSON of any other value. */
  String text() {
    if (json[start] != '"') {
      return isNull() ? null : Envelope.text(bytes());
    }
    String source = new String(json, start + 1, end - start - 2, StandardCharsets.UTF_8);
    var text = new StringBuilder();
    int copied = 0;
    for (int at = source.indexOf('\\'); at >= 0; at = source.indexOf('\\', copied)) {
      text.append(source, copied, at);
      int known = ESCAPED.indexOf(source.charAt(at + 1));
      copied = at + (known >= 0 ? 2 : 6);
      text.append(
          known >= 0
              ? UNESCAPED.charAt(known)
              : (char) HexFormat.fromHexDigits(source, at + 2, copied));
    }
    return copied == 0 ? source : text.append(source, copied, source.length()).toString();
  }

  /** Returns an object that equals that of the same JSON in another order or notation. */
  Object comparable() {
    return switch (json[start]) {
      case '{' -> {
        var members = new HashMap<String, Object>();
        members().forEach((name, value) -> members.put(name, value.comparable()));
        yield members;
      }
      case '[' -> elements().stream().map(JsonValue::comparable).toList();
      case '"' -> '"' + text();
      default -> Objects.requireNonNullElse((Object) Numbers.parse(text()), Envelope.text(bytes()));
    };
  }

  List<JsonValue> elements() {
    return children('[');
  }

  Map<String, JsonValue> members() {
    var members = new LinkedHashMap<String, JsonValue>();
    for (var children = children('{').iterator(); children.hasNext(); ) {
      members.put(children.next().text(), children.next());
    }
    return members;
  }

  private List<JsonValue> children(char bracket) {
    var scanner = new Scanner(json, start);
    scanner.require(json[start] == bracket);
    var children = new ArrayList<JsonValue>();
    scanner.value(0, children);
    return children;
  }

  /** Checks the grammar of RFC 8259. */
  private static final class Scanner {
    private final byte[] json;
    private int position;

    Scanner(byte[] json, int position) {
      this.json = json;
      this.position = position;
    }

    /** Adds an array's elements, or an object's names and values, to {@code children} if given. */
    JsonValue value(int depth, List<JsonValue> children) {
      skipSpace();
      int start = position;
      if (take("{[")) {
        require(depth < MAX_DEPTH);
        container(json[start] == '{', depth + 1, children);
      } else if (take("\"")) {
        string();
      } else if (!word("true") && !word("false") && !word("null")) {
        number();
      }
      return new JsonValue(json, start, position);
    }

    private void container(boolean named, int depth, List<JsonValue> children) {
      String close = named ? "}" : "]";
      if (skipSpace().take(close)) {
        return;
      }
      do {
        if (named) {
          JsonValue name = child(depth, children);
          require(json[name.start] == '"' && skipSpace().take(":"));
        }
        child(depth, children);
      } while (skipSpace().take(","));
      require(take(close));
    }

    private JsonValue child(int depth, List<JsonValue> children) {
      JsonValue child = value(depth, null);
      if (children != null) {
        children.add(child);
      }
      return child;
    }

    private void string() {
      while (true) {
        require(position < json.length && (json[position] & 0xff) >= ' ');
        byte next = json[position++];
        if (next == '"') {
          return;
        }
        if (next == '\\' && !take(ESCAPED)) {
          require(take("u"));
          for (int i = 0; i < 4; i++) {
            require(take("0123456789abcdefABCDEF"));
          }
        }
      }
    }

    private void number() {
      take("-");
      require(take("0") || digits());
      require(!take(".") || digits());
      if (take("eE")) {
        take("+-");
        require(digits());
      }
    }

    private boolean digits() {
      return takeAll("0123456789");
    }

    private boolean word(String word) {
      for (int i = 0; i < word.length(); i++) {
        if (position + i == json.length || json[position + i] != word.charAt(i)) {
          return false;
        }
      }
      position += word.length();
      return true;
    }

    Scanner skipSpace() {
      takeAll(" \t\r\n");
      return this;
    }

    private boolean takeAll(String characters) {
      boolean found = false;
      while (take(characters)) {
        found = true;
      }
      return found;
    }

    private boolean take(String characters) {
      boolean found = position < json.length && characters.indexOf(json[position] & 0xff) >= 0;
      position += found ? 1 : 0;
      return found;
    }

    void require(boolean condition) {
      if (!condition) {
        throw new IllegalArgumentException("unexpected JSON at byte " + position);
      }
    }
  }
}
