package commitsend;

import java.sql.Connection;

/** Applies a message. Several workers call the same handler concurrently. */
@FunctionalInterface
public interface MessageHandler {
  /**
   * Writes the message's effect through {@code tx}. Returning commits it. Throwing rolls it back
   * and schedules a retry, except that a {@link PermanentException} dead-letters the message.
   */
  void handle(ReceivedMessage message, Connection tx) throws Exception;
}
