package commitsend;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.math.BigDecimal;
import java.time.Instant;
import java.time.OffsetDateTime;
import java.util.Date;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/** A payload's number that its class cannot hold. */
class NumbersTest {
  private static final List<JsonSerializer> SERIALIZERS =
      List.of(
          new Jackson3Serializer(),
          Jackson2Serializer.standard(false),
          new PortableJson(),
          new Jackson2Serializer(
              new com.fasterxml.jackson.databind.ObjectMapper().findAndRegisterModules()));

  private final String name = Database.unique();
  private final MemorySource source = new MemorySource();

  record Event(
      Instant at,
      List<OffsetDateTime> times,
      Date date,
      Double real,
      Float small,
      Long id,
      BigDecimal exact,
      Map<String, Object> any) {}

  @ParameterizedTest
  @CsvSource(
      delimiter = '|',
      textBlock =
          """
          at    | 1772366400000                 | 9999
          times | [1772366400, 1772366400000]   | 9999
          real  | 9007199254740993              | rounded
          real  | 1e400                         | rounded
          small | 16777217                      | rounded
          id    | 1.5                           | rounded
          any   | {"a": 0.12345678901234567891} | rounded
          at    | 1772366400                    |
          date  | 1772366400000                 |
          real  | 0.1                           |
          real  | 0.10000000000000001           |
          real  | 2e23                          |
          small | 19.99                         |
          id    | 9007199254740993              |
          exact | 0.12345678901234567891        |
          any   | {"a": 9007199254740993}       |
          """)
  void changeIsFound(String field, String json, String expected) {
    byte[] payload = MemorySource.bytes("{\"%s\": %s}".formatted(field, json));
    for (JsonSerializer serializer : SERIALIZERS) {
      String problem =
          NumberCheck.problem(payload, serializer.deserialize(payload, Event.class), serializer);
      if (expected == null) {
        assertNull(problem);
      } else {
        assertTrue(problem != null && problem.contains(expected), serializer + ": " + problem);
        assertFalse(Numbers.atRisk(payload).isEmpty());
      }
    }
  }

  @Test
  void consumerWarnsOnceAndKeepsTheValue() throws Exception {
    var seen = new CopyOnWriteArrayList<Event>();
    var handlers =
        new EventHandlers().on("t", Event.class, (event, tx, message) -> seen.add(event));
    var consumer = source.builder(new Inbox(name, Database.SHARED.pool)).start(handlers);
    try (consumer;
        var log = new LogLines(name)) {
      source.send("k", "{\"id\": 1772366400000, \"at\": 1772366400}").get();
      assertEquals(0, log.count("onInexactNumber"));
      source.send("k", "{\"id\": 1772366400000, \"at\": 1772366400000}").get();
      source.send("k", "{\"at\": 1772366400001}").get();
      assertEquals(1, log.count("onInexactNumber"));
      assertTrue(log.has("$.at"));
    }
    assertEquals(Instant.ofEpochSecond(1772366400000L), seen.get(1).at());
  }

  @Test
  void failureIsAnOption() throws Exception {
    var dead = new CompletableFuture<DeadLetter>();
    var consumer =
        source
            .builder(new Inbox(name, Database.SHARED.pool))
            .onInexactNumber(OnInexactNumber.FAIL)
            .onDeadLetter(dead::complete)
            .start((message, tx) -> message.json(Event.class));
    try (consumer) {
      source.send("k", "{\"real\": 9007199254740993}").get();
    }
    assertEquals(1, dead.get().attempts());
    assertTrue(dead.get().error().contains("$.real is rounded"), dead.get().error());
  }
}
