package commitsend;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Random;
import org.junit.jupiter.api.Test;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.json.JsonMapper;

/** The library's own JSON, compared with Jackson. */
class JsonTest {
  private static final JsonMapper JACKSON = JsonMapper.shared();

  @Test
  void everyCharacterSurvivesBothDirections() {
    var text = new StringBuilder("🦀\u2028\uffff");
    for (char c = 0; c < 0x100; c++) {
      text.append(c);
    }
    Object value = Map.of(text.toString(), Arrays.asList(text.toString(), null, true, Map.of()));
    assertEquals(value, JACKSON.readValue(Json.write(value), Object.class));
    assertEquals(text.toString(), JsonValue.parse(JACKSON.writeValueAsBytes("" + text)).text());
  }

  @Test
  void acceptsExactlyWhatJacksonAccepts() {
    String valid =
        "{\"a\": [0, -1.5e+3, true, false, null, {}, []], \"\\u00e9\\n\": {\"b\":\"c\"}}";
    String alphabet = "{}[]\",:\\ \n0129.eE+-untf/";
    var random = new Random(1);
    int accepted = 0;
    for (int i = 0; i < 3000; i++) {
      int at = random.nextInt(valid.length());
      String inserted = "" + alphabet.charAt(random.nextInt(alphabet.length()));
      String json =
          valid.substring(0, at)
              + inserted.repeat(random.nextInt(2))
              + valid.substring(random.nextInt(9) == 0 ? valid.length() : at + random.nextInt(2));
      if (json.isBlank() || !isValid(json)) {
        assertThrows(IllegalArgumentException.class, () -> JsonValue.parse(json), json);
      } else {
        assertEquals(json.strip(), Envelope.text(JsonValue.parse(json).bytes()));
        accepted++;
      }
    }
    assertTrue(accepted > 500 && accepted < 2500, "accepted " + accepted);
  }

  @Test
  void deepNestingIsRejectedAndAByteOrderMarkIsSkipped() {
    assertThrows(IllegalArgumentException.class, () -> JsonValue.parse("[".repeat(1 << 20)));
    assertEquals(List.of(), JsonValue.parse("\ufeff[]").elements());
  }

  private static boolean isValid(String json) {
    try {
      JACKSON.readTree(json);
      return true;
    } catch (JacksonException e) {
      return false;
    }
  }
}
