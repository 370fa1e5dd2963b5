package commitsend;

import java.net.URLDecoder;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * {@code scheme://user:password@host:port,host:port/path?option=value}. Errors never quote the URL,
 * because it may contain a password.
 */
final class Url {
  private static final String HOST = "(?:[\\w.-]+|\\[[0-9A-Fa-f:.]+])(?::\\d{1,5})?";
  private static final Pattern FORMAT =
      Pattern.compile(
          "(\\w+)://(?:([^:/?]*)(?::([^/?]*))?@)?(%s(?:,%s)*)(?:/([^?@]*))?(?:\\?(.*))?"
              .formatted(HOST, HOST));

  final String scheme;
  final String user;
  final String password;
  final String path;
  final Map<String, String> options = new LinkedHashMap<>();
  private final String what;
  private final String hosts;

  private Url(String what, Matcher parts) {
    this.what = what;
    scheme = parts.group(1);
    user = decode(parts.group(2));
    password = decode(parts.group(3));
    hosts = parts.group(4);
    path = parts.group(5) == null ? "" : decode(parts.group(5));
    if (parts.group(6) != null) {
      for (String option : parts.group(6).split("&")) {
        String[] pair = option.split("=", 2);
        if (!option.isEmpty()) {
          options.put(decode(pair[0]), pair.length == 2 ? decode(pair[1]) : "");
        }
      }
    }
  }

  static Url parse(String what, String text, String... schemes) {
    if (text == null) {
      throw new IllegalArgumentException("the " + what + " is null");
    }
    Matcher parts = FORMAT.matcher(text);
    if (!parts.matches() || !List.of(schemes).contains(parts.group(1))) {
      throw new IllegalArgumentException(
          ("invalid %s: expected %s://[USER:PASSWORD@]HOST[:PORT]. Hint: percent-encode special"
                  + " characters in the user and password")
              .formatted(what, String.join(":// or ", schemes)));
    }
    return new Url(what, parts);
  }

  /** Returns each host as {@code host:port}. */
  List<String> hosts(int defaultPort) {
    return Arrays.stream(hosts.split(","))
        .map(host -> host.matches(".*:\\d+") ? host : host + ":" + defaultPort)
        .toList();
  }

  /** Rejects other options, because ignoring one could weaken TLS or authentication. */
  void allowOnly(Set<String> known, String hint) {
    for (String name : options.keySet()) {
      if (!known.contains(name)) {
        throw error("option \"" + name + "\" is not supported. Hint: " + hint);
      }
    }
  }

  int number(String option, int otherwise) {
    String value = options.getOrDefault(option, Integer.toString(otherwise));
    if (!value.matches("\\d{1,9}")) {
      throw error("option \"" + option + "\" must be a whole number");
    }
    return Integer.parseInt(value);
  }

  IllegalArgumentException error(String problem) {
    return new IllegalArgumentException("invalid " + what + ": " + problem);
  }

  private String decode(String text) {
    try {
      return text == null
          ? null
          : URLDecoder.decode(text.replace("+", "%2B"), StandardCharsets.UTF_8);
    } catch (IllegalArgumentException e) {
      throw error("malformed percent-encoding. Hint: write % as %25");
    }
  }
}
