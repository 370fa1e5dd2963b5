package commitsend;

import java.util.List;

/** What an {@link InboxConsumer} reads: a {@link KafkaSource} or a {@link RabbitMqSource}. */
public abstract class Source {
  Source() {}

  /**
   * Submits messages until the stop signal, then drains the dispatcher and acknowledges what it
   * finished. Throws only errors that reconnecting cannot fix.
   */
  abstract void read(Session session) throws Exception;

  /** Returns the topics that it reads, as far as it knows them. */
  List<String> topics() {
    return List.of();
  }
}
