package commitsend;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.List;
import java.util.Map;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.security.JaasContext;
import org.junit.jupiter.api.Test;

class UrlTest {
  @Test
  void databaseUrlBecomesAJdbcUrl() {
    assertEquals(
        "jdbc:postgresql://localhost:5432,[::1]:1/a+b?user=u&password=%40%2B%26&ApplicationName=x",
        JdbcUrl.from("postgres://u:%40+&@localhost,[::1]:1/a%20b?application_name=x"));
    assertEquals("jdbc:postgresql:shop", JdbcUrl.from("jdbc:postgresql:shop"));
  }

  @Test
  void kafkaUrlBecomesClientProperties() {
    String url = "kafkas://u:a%22%5C%0A;$1@localhost,127.0.0.1:1?sasl_mechanism=SCRAM-SHA-512";
    var properties = KafkaSource.of(url, "t").properties;
    assertEquals("localhost:9092,127.0.0.1:1", properties.get("bootstrap.servers"));
    assertEquals("SASL_SSL", properties.get("security.protocol"));
    var jaas = new Password((String) properties.get("sasl.jaas.config"));
    var login = JaasContext.loadClientContext(Map.of("sasl.jaas.config", jaas));
    assertEquals(
        Map.of("username", "u", "password", "a\"\\\n;$1"),
        login.configurationEntries().get(0).getOptions());
  }

  @Test
  void invalidUrlIsRejectedWithoutShowingThePassword() {
    for (String url :
        List.of(
            "amqp://u:secret@localhost",
            "kafka://u:secret/x@localhost",
            "kafka://u:%secret@localhost",
            "kafka://localhost?oauth_client_secret=secret")) {
      var error = assertThrows(IllegalArgumentException.class, () -> KafkaSource.of(url, "t"));
      assertFalse(error.getMessage().replace("client_secret", "").contains("secret"));
    }
  }
}
