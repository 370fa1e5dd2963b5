package shop;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import commitsend.EventHandlers;
import commitsend.JsonSerializer;
import commitsend.Message;
import commitsend.PermanentException;
import commitsend.PortableJson;
import commitsend.TestOutbox;
import java.math.BigDecimal;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Test;

/** The library's own serializers, on the versions of Jackson that Boot manages. */
class JsonTest {
  record Paid(long id, BigDecimal sum, Instant at, String note) {}

  @Test
  void typedHandlerReadsWhatEnqueueWritesAndRejectsTheRest() throws Exception {
    var paid = new Paid(Long.MAX_VALUE, new BigDecimal("19.90"), Instant.EPOCH, null);
    var seen = new ArrayList<Paid>();
    var handlers = new EventHandlers().on("paid", Paid.class, (event, tx, m) -> seen.add(event));
    for (JsonSerializer json : List.of(JsonSerializer.standard(), new PortableJson())) {
      TestOutbox.runHandler(handlers, null, Message.of("paid", paid), 1, json);
    }
    assertEquals(List.of(paid, paid), seen);
    for (String json : List.of("{}", "{\"id\":null}", "{\"id\":1.5}", "{\"id\":1,\"note\":1}")) {
      Message message = Message.rawJson("paid", json);
      assertThrows(PermanentException.class, () -> TestOutbox.runHandler(handlers, null, message));
    }
  }
}
