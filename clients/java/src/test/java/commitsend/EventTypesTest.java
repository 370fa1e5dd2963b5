package commitsend;

import static commitsend.MemorySource.bytes;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.annotation.JsonInclude;
import com.rabbitmq.client.AMQP;
import com.rabbitmq.client.Delivery;
import java.math.BigDecimal;
import java.sql.Connection;
import java.time.DayOfWeek;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalDate;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

class EventTypesTest {
  record Placed(long id, String note) {}

  record Rich(
      UUID id, Instant at, LocalDate on, BigDecimal sum, DayOfWeek day, List<Placed> lines) {}

  @JsonInclude(JsonInclude.Include.NON_DEFAULT)
  record Sparse(int count, String note) {}

  record Boxed(Long id, Integer count, Boolean paid, Double rate, List<Long> lines) {}

  static class Bean {
    public int count = 7;
  }

  private final List<Object> seen = new ArrayList<>();

  static Stream<JsonSerializer> serializers() {
    return Stream.of(
        JsonSerializer.standard(),
        new PortableJson(),
        Jackson2Serializer.standard(false),
        Jackson2Serializer.standard(true));
  }

  private static ReceivedMessage message(JsonSerializer serializer, String type, byte[] payload) {
    var record = new ConsumerRecord<>("orders", 0, 0, bytes("k"), payload);
    record.headers().add("ce_type", bytes(type));
    return new ReceivedMessage(KafkaReader.open(record, null), 1, serializer, serializer);
  }

  private Object read(JsonSerializer serializer, Class<?> type, byte[] payload) throws Exception {
    new EventHandlers()
        .on("e", type, (event, tx, message) -> seen.add(event))
        .handle(message(serializer, "e", payload), null);
    return seen.remove(0);
  }

  @ParameterizedTest
  @MethodSource("serializers")
  void readsWhatEnqueueWrites(JsonSerializer json) throws Exception {
    var rich =
        new Rich(
            UUID.randomUUID(),
            Instant.parse("2026-03-01T08:30:00.123456789Z"),
            LocalDate.of(2026, 3, 1),
            new BigDecimal("19.90"),
            DayOfWeek.MONDAY,
            List.of(new Placed(Long.MAX_VALUE, null)));
    for (Object event : List.of(rich, new Sparse(0, null))) {
      assertEquals(event, read(json, event.getClass(), json.serialize(event)));
    }
    assertEquals(new Placed(1, null), read(json, Placed.class, bytes("{\"id\":1,\"new\":[]}")));
    assertEquals(7, ((Bean) read(json, Bean.class, bytes("{\"new\":1}"))).count);
    assertEquals("plain", read(json, String.class, bytes("plain")));
  }

  @ParameterizedTest
  @MethodSource("serializers")
  void boxedFieldsMayBeNull(JsonSerializer json) throws Exception {
    var event = new Boxed(null, null, null, null, Arrays.asList(1L, null));
    assertEquals(event, read(json, Boxed.class, json.serialize(event)));
    assertEquals(event, read(json, Boxed.class, bytes("{\"lines\":[1,null]}")));
  }

  @ParameterizedTest
  @MethodSource("serializers")
  void unreadablePayloadIsPermanent(JsonSerializer json) {
    var payloads = new ArrayList<byte[]>();
    Stream.of("", "null", "[]", "{}", "{'id':null}", "{'id':'x'}", "{'id':1.5}", "{'id':1} 2")
        .forEach(text -> payloads.add(bytes(text.replace('\'', '"'))));
    payloads.add(bytes("{\"id\":1,\"note\":5}"));
    payloads.add(null);
    for (byte[] payload : payloads) {
      String error =
          assertThrows(
                  PermanentException.class,
                  () -> read(json, Placed.class, payload),
                  Envelope.text(payload))
              .getMessage();
      assertTrue(error.startsWith("the payload of event type \"e\" is not a valid Placed: "));
    }
    assertThrows(PermanentException.class, () -> read(json, Bean.class, bytes("{\"count\":null}")));
  }

  @Test
  void unknownTypeIsPermanentUnlessTheTableOptsOut() throws Exception {
    var handlers = new EventHandlers().ignore("a", "b");
    handlers.handle(message(null, "a", bytes("!")), null);
    ReceivedMessage unknown = message(null, "c", bytes("!"));
    assertEquals(
        "no handler for event type \"c\". Hint: add a handler, or ignore the type",
        assertThrows(PermanentException.class, () -> handlers.handle(unknown, null)).getMessage());
    handlers.otherwise((message, tx) -> seen.add(message.type())).handle(unknown, null);
    handlers.handle(message(null, "", bytes("!")), null);
    assertEquals(List.of("c", "orders"), seen);
    assertThrows(IllegalArgumentException.class, () -> handlers.on("a", (message, tx) -> {}));
    assertThrows(IllegalArgumentException.class, () -> handlers.otherwise((message, tx) -> {}));
  }

  @Test
  void typeIsOnlyAHeader() throws Exception {
    var outbox = new Outbox();
    try (Connection tx = Database.SHARED.begin()) {
      var recorder = OutboxRecorder.start(outbox, tx);
      Message typed = Message.of("orders", 1).type("a");
      assertThrows(IllegalArgumentException.class, () -> typed.type(""));
      assertThrows(IllegalArgumentException.class, () -> typed.header("ce_type", "b"));
      assertThrows(
          IllegalArgumentException.class,
          () -> Message.of("orders", 1).header("ce_type", "b").type("a"));
      outbox.enqueueMany(tx, List.of(typed, Message.of("orders", 1)));
      outbox.enqueueOnce(tx, typed, Database.unique(), Duration.ofHours(1));
      outbox.setTimer(tx, Timer.after("typed", Duration.ofHours(1), typed));
      List<EnqueuedMessage> messages = recorder.messages();
      assertEquals(List.of("a", "orders", "a"), messages.stream().map(m -> m.type()).toList());
      assertEquals(Map.of("ce_type", "a"), messages.get(0).headers());
      assertEquals(Map.of(), messages.get(1).headers());
      assertEquals("a", recorder.pendingTimer("typed").orElseThrow().type());
    }
  }

  @Test
  void typeSurvivesARenamedTopicAndADeferral() {
    for (String topic : List.of("orders", "shop.orders")) {
      String document = "{\"topic\":\"orders\",\"type\":\"orders\",\"data\":1}";
      var record = new ConsumerRecord<>(topic, 0, 0, bytes("k"), bytes(document));
      record.headers().add("content-type", bytes("application/cloudevents+json"));
      var deferred = new Envelope(new LinkedHashMap<>(), null, new byte[0], "", null);
      StoredEnvelope.read(StoredEnvelope.write(KafkaReader.open(record, null)), deferred);
      var message = new ReceivedMessage(deferred, 1, null, null);
      assertEquals(List.of(topic, "orders"), List.of(message.topic(), message.type()));
      assertEquals(topic.equals("orders"), message.headers().isEmpty());
    }
  }

  @Test
  void rabbitMqCarriesTheTypeInEitherHeader() {
    for (String header : List.of("ce_type", "cloudEvents:type")) {
      var properties = new AMQP.BasicProperties.Builder().headers(Map.of(header, "a")).build();
      var routing = new com.rabbitmq.client.Envelope(1, false, "", "orders");
      Envelope opened =
          RabbitMqReader.open(new Delivery(routing, properties, bytes("1")), "q", null);
      assertEquals("a", new ReceivedMessage(opened, 1, null, null).type());
    }
  }
}
