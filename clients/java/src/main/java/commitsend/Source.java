package commitsend;

import java.net.URLDecoder;
import java.nio.charset.StandardCharsets;
import java.util.List;

/**
 * The broker that an {@link InboxConsumer} reads: a {@link KafkaSource} or a {@link
 * RabbitMqSource}. Both take the URL {@code inbox:}, which stands for no broker.
 */
public abstract class Source {
  static final String INBOX = "inbox:";

  /** The {@code inbox:} URL that replaces the broker, or null. */
  final String inboxUrl;

  Source() {
    this(null);
  }

  Source(String inboxUrl) {
    this.inboxUrl = inboxUrl;
  }

  static boolean isInbox(String url) {
    return url != null && url.startsWith(INBOX);
  }

  /** Rejects a URL that names the queue of another consumer. */
  final void checkConsumer(String consumer) {
    if (inboxUrl == null || inboxUrl.equals(INBOX + consumer)) {
      return;
    }
    String name = inboxUrl.substring(INBOX.length()).split("\\?", 2)[0].replace("+", "%2B");
    if (!name.isEmpty() && !URLDecoder.decode(name, StandardCharsets.UTF_8).equals(consumer)) {
      throw new IllegalArgumentException(
          "the broker URL names the inbox of another consumer than \"%s\". Hint: write inbox: or"
                  .formatted(consumer)
              + " inbox:"
              + consumer);
    }
  }

  /**
   * Submits messages until the stop signal, then drains the workers and acknowledges what they
   * finished. Throws only errors that reconnecting cannot fix.
   */
  abstract void read(State state) throws Exception;

  /** Returns the broker's name in a report. */
  String kind() {
    return "other";
  }

  /** Returns where a new consumer starts: "beginning", "now", or null if it is neither. */
  String start() {
    return null;
  }

  /** Returns the configured topics or queue. */
  List<String> names() {
    return topics();
  }

  /** Returns the topics that it reads, as far as it knows them. */
  List<String> topics() {
    return List.of();
  }
}
