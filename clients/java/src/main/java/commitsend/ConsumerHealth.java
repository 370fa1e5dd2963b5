package commitsend;

import java.util.Locale;

/** The state of an {@link InboxConsumer}. */
public enum ConsumerHealth {
  /** It has not fetched yet. */
  STARTING,
  /** It is subscribed, and the database works. */
  RUNNING,
  /** It is waiting for the database. */
  DATABASE_UNAVAILABLE,
  /** It is waiting for the broker, or for one of its topics. */
  BROKER_UNAVAILABLE,
  /** It was closed, or an error stopped it. */
  STOPPED;

  /** Returns true only for {@link #RUNNING}. */
  public boolean isHealthy() {
    return this == RUNNING;
  }

  /** Returns the name that all languages use, such as {@code broker_unavailable}. */
  @Override
  public String toString() {
    return name().toLowerCase(Locale.ROOT);
  }
}
