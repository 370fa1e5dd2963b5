package commitsend;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertNull;

import java.time.Instant;
import java.util.Base64;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import org.junit.jupiter.api.Test;

class EnvelopeTest {
  private static Envelope structured(String document) {
    String type = "application/cloudevents+json";
    return new Envelope(Map.of(), type, MemorySource.bytes(document), "ce_", null);
  }

  @Test
  void structuredDocumentKeepsTheExactPayload() {
    for (String data : List.of("{\"é\": [1.10, {}] }", "1.10", "\"a, \"", "true", "[]")) {
      for (String rest : List.of("}", " \n}", ",\"a\":1}", " , \"a\":1}")) {
        assertEquals(data, Envelope.text(structured("{\"data\": " + data + rest).payload));
      }
    }
    UUID id = UUID.randomUUID();
    Envelope envelope =
        structured(
            """
            {"id": "%s", "time": "1970-01-01T00:00:00Z", "topic": "t", "type": "t", "n": 5,
             "source": "outbox", "datacontenttype": "a/b", "data_base64": "/w=="}\
            """
                .formatted(id));
    assertEquals(id, envelope.id);
    assertEquals(Instant.EPOCH, envelope.time);
    assertEquals("a/b", envelope.contentType);
    assertArrayEquals(new byte[] {-1}, envelope.payload);
    assertEquals(Map.of("ce_n", "5"), envelope.headers);
  }

  @Test
  void structuredDocumentHoldsTheLargestPayload() {
    byte[] data = new byte[16 << 20];
    String base64 = Base64.getEncoder().encodeToString(data);
    assertArrayEquals(data, structured("{\"data_base64\":\"" + base64 + "\"}").payload);
  }

  @Test
  void unreadableDocumentStaysThePayload() {
    for (String text : List.of("", "[]", "{\"data\":", "{} {}", "{\"data_base64\":\"!\"}")) {
      assertEquals(text, Envelope.text(structured(text).payload));
    }
  }

  @Test
  void emptyNilAndUndecodableIdsAreNoIds() {
    String nil = new UUID(0, 0).toString();
    for (String id : List.of("", nil, "a\ufffd")) {
      assertNull(
          new Envelope(Map.of("ce_id", MemorySource.bytes(id)), null, new byte[0], "ce_", "ce_id")
              .id);
      assertNotEquals(Ids.ofAmqpMessageId("q", id), Ids.ofAmqpMessageId("q", id));
    }
  }

  @Test
  void storedEnvelopeKeepsEveryField() {
    var raw = new LinkedHashMap<String, byte[]>();
    raw.put("binary", new byte[] {0, -1});
    raw.put("null", null);
    var sent = new Envelope(raw, null, new byte[0], "ce_", null);
    sent.topic = "t";
    sent.time = Instant.parse("2026-03-01T08:30:00.123456Z");
    sent.tombstone = true;
    var read = new Envelope(new LinkedHashMap<>(), "a/b", new byte[0], "ce_", null);
    StoredEnvelope.read(StoredEnvelope.write(sent), read);
    assertEquals(
        List.of(sent.topic, sent.time, true, sent.headers),
        List.of(read.topic, read.time, read.tombstone, read.headers));
    assertNull(read.contentType);
    assertArrayEquals(raw.values().toArray(), read.rawHeaders.values().toArray());
  }

  @Test
  void derivedIdsAreUuidV5() {
    assertEquals("36c60cea-a714-5836-99ed-ded949900243", Ids.ofPosition("t", 1, 2).toString());
    assertEquals("4d7367ef-3c45-5974-aeb0-164a394c586c", Ids.ofAmqpMessageId("q", "m").toString());
  }
}
