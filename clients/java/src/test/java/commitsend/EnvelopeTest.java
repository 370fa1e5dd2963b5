package commitsend;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Instant;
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
  void unreadableDocumentStaysThePayload() {
    for (String text : List.of("", "[]", "{\"data\":", "{} {}", "{\"data_base64\":\"!\"}")) {
      assertEquals(text, Envelope.text(structured(text).payload));
    }
  }

  @Test
  void derivedIdsAreUuidV5() {
    assertEquals("36c60cea-a714-5836-99ed-ded949900243", Ids.ofPosition("t", 1, 2).toString());
    assertEquals("4d7367ef-3c45-5974-aeb0-164a394c586c", Ids.ofAmqpMessageId("q", "m").toString());
  }
}
