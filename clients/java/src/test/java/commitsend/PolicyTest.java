package commitsend;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.nio.file.Path;
import java.sql.SQLException;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;

/** The policy that the runtimes of all languages share. */
class PolicyTest {
  private static final JsonNode POLICY =
      JsonMapper.shared().readTree(Path.of("../conformance/vectors/policy.json"));

  static Stream<JsonNode> verdicts() {
    return POLICY.get("verdicts").valueStream();
  }

  static Stream<JsonNode> splits() {
    return POLICY.get("splits").valueStream();
  }

  static Stream<JsonNode> polls() {
    return POLICY.get("polls").valueStream();
  }

  static Stream<JsonNode> followUps() {
    return POLICY.get("follow_ups").valueStream();
  }

  @ParameterizedTest
  @MethodSource
  void verdicts(JsonNode vector) throws SQLException {
    Verdict verdict = Verdict.parse(vector.get("letter").asString()).get(0);
    assertEquals(vector.get("name").asString(), verdict.name().toLowerCase(Locale.ROOT));
    assertEquals(vector.get("advanced").asBoolean(), verdict.advances());
  }

  @ParameterizedTest
  @MethodSource
  void splits(JsonNode vector) {
    assertEquals(
        vector.get("limit").asInt(), Failures.limitAfterSplit(vector.get("batch").asInt()));
  }

  @ParameterizedTest
  @MethodSource
  void polls(JsonNode vector) {
    var traffic = new Traffic();
    traffic.gotRows(0);
    assertEquals(vector.get("wait_ms").asLong(), traffic.pause(vector.get("quiet_ms").asLong()));
  }

  @ParameterizedTest
  @MethodSource
  void followUps(JsonNode vector) throws Exception {
    try (FakeOutbox fake = FakeOutbox.start()) {
      MessageHandler handler =
          (message, tx) -> new Outbox().enqueue(tx, message(vector.get("follow_up")));
      TestOutbox.runHandler(handler, null, message(vector.get("handled")));
      assertEquals(headers(vector), fake.enqueued().get(0).headers());
    }
  }

  @Test
  void everyMessageOfABatchCountsAndOnlyInItsHandler() throws Exception {
    var outbox = new Outbox();
    try (FakeOutbox fake = FakeOutbox.start()) {
      outbox.enqueue(null, Message.of("orders", 1).type("a"));
      outbox.enqueue(null, Message.of("orders", 2).type("b").key(new byte[] {1}));
      BatchHandler handler =
          (messages, tx) -> {
            Map<String, String> copied = messages.get(1).headers();
            outbox.enqueue(tx, Message.of("next", 1).headers(copied));
            outbox.enqueue(tx, Message.of("next", 3).type("c").key(new byte[] {2}).headers(copied));
          };
      fake.subscribeBatch(handler, "orders").drain();
      outbox.enqueue(null, Message.of("next", 3).header("ce_type", "b"));
      assertEquals(
          List.of(
              Map.of(),
              Map.of("ce_type", "c", "outbox-key-encoding", "base64"),
              Map.of("ce_type", "b")),
          fake.enqueued().stream().skip(2).map(EnqueuedMessage::headers).toList());
    }
  }

  private static Message message(JsonNode fields) {
    Message message =
        Message.rawJson("t", fields.get("payload").asString())
            .key(fields.get("key").asString())
            .headers(headers(fields));
    return fields.hasNonNull("type") ? message.type(fields.get("type").asString()) : message;
  }

  private static Map<String, String> headers(JsonNode owner) {
    var headers = new LinkedHashMap<String, String>();
    owner.get("headers").forEachEntry((name, value) -> headers.put(name, value.asString()));
    return headers;
  }
}
