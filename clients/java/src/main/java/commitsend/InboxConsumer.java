package commitsend;

import java.net.InetAddress;
import java.net.UnknownHostException;
import java.time.Duration;
import java.util.Objects;

/**
 * Reads a broker and applies each message once, in order for each key, with retries and dead
 * letters. It keeps the JVM alive until it is closed or fails.
 */
public final class InboxConsumer implements AutoCloseable {
  private final Session session;
  private final Thread reader;

  private InboxConsumer(Settings settings, Source source, MessageHandler handler) {
    session = new Session(settings, handler);
    reader = settings.daemons("reader").newThread(() -> read(source));
    reader.setDaemon(false);
  }

  /** Starts configuring a consumer. The inbox provides its name and its transactions. */
  public static Builder builder(Inbox inbox, Source source) {
    return new Builder(inbox, source);
  }

  /** Returns false once the consumer is closed or has failed. */
  public boolean isRunning() {
    return !session.stop.isSet();
  }

  /**
   * Waits until the consumer has stopped.
   *
   * @throws ConsumerException if an error stopped it
   */
  public void await() throws InterruptedException {
    reader.join();
    if (session.stop.error() != null) {
      throw new ConsumerException(session.settings.inbox().consumer, session.stop.error());
    }
  }

  /** Stops fetching, waits for running handlers, acknowledges their messages and disconnects. */
  @Override
  public void close() {
    session.stop.set();
    try {
      reader.join();
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
  }

  private void read(Source source) {
    var maintenance = new Maintenance(session);
    try {
      maintenance.start();
      source.read(session);
    } catch (Throwable e) {
      session.stop.fail(e);
    }
    maintenance.stop();
    try {
      session.dispatcher.drain();
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
    if (session.stop.error() != null) {
      session.settings.error("stopped by an error", session.stop.error());
    }
  }

  /** The options of a consumer. */
  public static final class Builder {
    private final Inbox inbox;
    private final Source source;
    private int workers = 4;
    private int maxAttempts = 12;
    private Duration initialBackoff = Duration.ofSeconds(1);
    private Duration maxBackoff = Duration.ofMinutes(5);
    private Duration progressInterval = Duration.ofSeconds(10);
    private Duration shutdownTimeout = Duration.ofSeconds(10);
    private Duration retention;
    private String instance;
    private String idHeader;
    private JsonSerializer serializer = Json.DEFAULT;

    private Builder(Inbox inbox, Source source) {
      this.inbox = Objects.requireNonNull(inbox, "inbox");
      this.source = Objects.requireNonNull(source, "source");
    }

    /** Sets how many handlers run concurrently, each on one connection. The default is 4. */
    public Builder workers(int workers) {
      this.workers = Checks.positive("workers", workers);
      return this;
    }

    /** Sets how many attempts a message gets before it is dead-lettered. The default is 12. */
    public Builder maxAttempts(int maxAttempts) {
      this.maxAttempts = Checks.positive("maxAttempts", maxAttempts);
      return this;
    }

    /** Sets the first and the longest delay between attempts. The defaults are 1 s and 5 min. */
    public Builder backoff(Duration initial, Duration max) {
      if (Checks.positive("initial", initial).compareTo(Checks.positive("max", max)) > 0) {
        throw new IllegalArgumentException("backoff: initial " + initial + " exceeds max " + max);
      }
      initialBackoff = initial;
      maxBackoff = max;
      return this;
    }

    /** Sets the time between progress reports. The default is 10 s. */
    public Builder progressInterval(Duration interval) {
      progressInterval = Checks.positive("progressInterval", interval);
      return this;
    }

    /** Sets how long a shutdown waits for running handlers. The default is 10 s. */
    public Builder shutdownTimeout(Duration timeout) {
      shutdownTimeout = Checks.notNegative("shutdownTimeout", timeout);
      return this;
    }

    /** Prunes inbox rows older than this. It must exceed the broker's retention. Off by default. */
    public Builder inboxRetention(Duration retention) {
      this.retention = Checks.positive("inboxRetention", retention);
      return this;
    }

    /** Names this process in progress reports. The default is the host name. */
    public Builder instance(String instance) {
      this.instance = Checks.name("instance", instance);
      return this;
    }

    /** Reads the message id from this header first, such as {@code id} in Debezium's format. */
    public Builder idHeader(String name) {
      idHeader = Objects.requireNonNull(name, "idHeader");
      return this;
    }

    /** Sets the serializer for {@link ReceivedMessage#json}. The default is Jackson 3. */
    public Builder serializer(JsonSerializer serializer) {
      this.serializer = Objects.requireNonNull(serializer, "serializer");
      return this;
    }

    /** Starts the consumer in the background. The caller must close it. */
    public InboxConsumer start(MessageHandler handler) {
      var settings =
          new Settings(
              inbox,
              workers,
              maxAttempts,
              initialBackoff,
              maxBackoff,
              progressInterval,
              shutdownTimeout,
              retention,
              instance != null ? instance : hostName(),
              idHeader,
              serializer);
      var consumer =
          new InboxConsumer(settings, source, Objects.requireNonNull(handler, "handler"));
      consumer.reader.start();
      return consumer;
    }

    /**
     * Runs the consumer until the JVM shuts down, as on SIGTERM, and then closes it.
     *
     * @throws ConsumerException if an error stopped it
     */
    public void run(MessageHandler handler) throws InterruptedException {
      try (InboxConsumer consumer = start(handler)) {
        Runtime.getRuntime().addShutdownHook(new Thread(consumer::close));
        consumer.await();
      }
    }

    private static String hostName() {
      String name;
      try {
        name = InetAddress.getLocalHost().getHostName();
      } catch (UnknownHostException e) {
        name = System.getenv().getOrDefault("HOSTNAME", "");
      }
      name = name.replaceAll("[^!-~]", "_");
      return name.substring(0, Math.min(name.length(), 63));
    }
  }
}
