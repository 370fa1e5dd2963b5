package commitsend;

import java.time.Duration;
import java.time.Instant;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.util.Objects;

/**
 * A message that a relay enqueues later. Setting a timer replaces the one that has its name. The
 * message cannot have a delay or an expiry. Not thread-safe.
 */
public final class Timer {
  final String name;
  final Message message;
  Instant at;
  Duration after;
  String cron;
  String timeZone;
  Duration maxWait;

  private Timer(String name, Message message) {
    this.name = Checks.text("name", name);
    this.message = Objects.requireNonNull(message, "message");
  }

  /** Creates a timer that fires once, at {@code time}. A time in the past is due immediately. */
  public static Timer at(String name, Instant time, Message message) {
    var timer = new Timer(name, message);
    timer.at = Objects.requireNonNull(time, "time");
    return timer;
  }

  /** Creates a timer that fires once, after {@code delay} by the database's clock. */
  public static Timer after(String name, Duration delay, Message message) {
    var timer = new Timer(name, message);
    timer.after = Checks.notNegative("delay", delay);
    return timer;
  }

  /**
   * Creates a timer that fires at each occurrence of a cron expression.
   *
   * @param expression five fields, or a macro such as {@code @daily}
   * @param zone a region such as {@code Europe/Berlin}, or UTC
   */
  public static Timer cron(String name, String expression, ZoneId zone, Message message) {
    var timer = new Timer(name, message);
    timer.cron = Checks.text("cron", expression);
    timer.timeZone =
        Objects.requireNonNull(zone, "zone").equals(ZoneOffset.UTC) ? "UTC" : zone.getId();
    return timer;
  }

  /** Limits how long replacements can defer the timer after it was first set. Returns this. */
  public Timer maxWait(Duration maxWait) {
    this.maxWait = Checks.positive("maxWait", maxWait);
    return this;
  }
}
