package commitsend;

/** What an {@link InboxConsumer} reads: a {@link KafkaSource} or a {@link RabbitMqSource}. */
public abstract class Source {
  Source() {}

  /**
   * Submits messages until the stop signal, then drains the dispatcher and acknowledges what it
   * finished. Throws only errors that reconnecting cannot fix.
   */
  abstract void read(Session session) throws Exception;
}
