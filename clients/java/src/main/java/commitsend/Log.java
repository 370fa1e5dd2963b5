package commitsend;

import java.lang.System.Logger.Level;
import java.util.Arrays;
import java.util.EnumSet;
import java.util.Set;
import java.util.logging.Logger;

/**
 * A consumer's log output. {@code java.util.logging} removes its handlers when the JVM begins to
 * shut down. The consumer's last lines then go to standard error.
 */
final class Log {
  private static final String NAME = "commitsend";
  private static final System.Logger LOGGER = System.getLogger(NAME);

  /** What {@code java.util.logging} wrote at the start. Empty with another backend. */
  private final Set<Level> levels = EnumSet.noneOf(Level.class);

  Log() {
    Module backend = System.LoggerFinder.getLoggerFinder().getClass().getModule();
    if (backend == Logger.class.getModule() && hasHandlers()) {
      Arrays.stream(Level.values()).filter(LOGGER::isLoggable).forEach(levels::add);
    }
  }

  /** {@code cause} may be null. */
  void write(Level level, String text, Throwable cause) {
    String line = LogText.oneLine(text);
    if (levels.contains(level) && !hasHandlers()) {
      System.err.println(level + ": " + line);
    } else {
      LOGGER.log(level, line, LogText.printable(cause));
    }
  }

  private static boolean hasHandlers() {
    return Logger.getLogger(NAME).getHandlers().length + Logger.getLogger("").getHandlers().length
        > 0;
  }
}
