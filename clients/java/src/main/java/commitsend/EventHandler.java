package commitsend;

import java.sql.Connection;

/** Applies an event of one type. Several workers call the same handler concurrently. */
@FunctionalInterface
public interface EventHandler<T> {
  /** Like {@link MessageHandler#handle}, with the deserialized payload, which is never null. */
  void handle(T event, Connection tx, ReceivedMessage message) throws Exception;
}
