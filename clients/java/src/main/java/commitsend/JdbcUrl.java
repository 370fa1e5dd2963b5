package commitsend;

import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.StringJoiner;

/** Converts the {@code postgres://} URLs that the CLI and most platforms use to JDBC URLs. */
public final class JdbcUrl {
  private static final Map<String, String> JDBC_NAMES =
      Map.of(
          "application_name", "ApplicationName",
          "connect_timeout", "connectTimeout",
          "channel_binding", "channelBinding");

  private JdbcUrl() {}

  /** Returns the JDBC URL, with user and password as parameters. A JDBC URL is returned as is. */
  public static String from(String databaseUrl) {
    if (databaseUrl != null && databaseUrl.startsWith("jdbc:")) {
      return databaseUrl;
    }
    Url url = Url.parse("database URL", databaseUrl, "postgres", "postgresql");
    var options = new LinkedHashMap<String, String>();
    options.put("user", url.user);
    options.put("password", url.password);
    url.options.forEach((name, value) -> options.put(JDBC_NAMES.getOrDefault(name, name), value));
    var query = new StringJoiner("&", "?", "").setEmptyValue("");
    options.forEach((name, value) -> {
      if (value != null) {
        query.add(encode(name) + "=" + encode(value));
      }
    });
    return "jdbc:postgresql://"
        + String.join(",", url.hosts(5432))
        + "/"
        + encode(url.path)
        + query;
  }

  private static String encode(String text) {
    return URLEncoder.encode(text, StandardCharsets.UTF_8);
  }
}
