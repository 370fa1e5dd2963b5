package commitsend;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertSame;

import org.junit.jupiter.api.Test;

class LogTextTest {
  @Test
  void loggedErrorHasNoControlCharacters() {
    var cause = new Exception("$1\033[2J\nforged");
    Throwable copy = LogText.printable(new Exception("outer", cause)).getCause();
    assertEquals("java.lang.Exception: $1\\u001b[2J\\nforged", copy.getMessage());
    assertArrayEquals(cause.getStackTrace(), copy.getStackTrace());
    var plain = new Exception("plain");
    assertSame(plain, LogText.printable(plain));
    assertNull(LogText.printable(null));
  }
}
