package commitsend;

import java.sql.SQLException;
import java.util.LinkedHashMap;
import java.util.function.IntPredicate;

/** Stores dead letters, whatever their content. */
final class DeadLetters {
  private static final String CALL =
      "dead_letter(?::text, ?::uuid, ?::text, ?::integer, ?::bigint, ?::bytea, ?::bytea, ?::text,"
          + " ?::text::jsonb, ?::integer, ?::text)";

  /** The topic is part of an index, whose entries have a limited size. */
  private static final int TOPIC_MAX = 255;

  private static final int ERROR_MAX = 4000;

  private final IntPredicate storable;
  private final int replacement;

  private DeadLetters(IntPredicate storable, int replacement) {
    this.storable = storable;
    this.replacement = replacement;
  }

  static void store(Inbox inbox, Envelope message, int attempts, Throwable error)
      throws SQLException {
    try {
      new DeadLetters(Checks::isStorable, 0xfffd).insert(inbox, message, attempts, error);
    } catch (SQLException e) {
      if (!"22P05".equals(e.getSQLState())) {
        throw e;
      }
      // The database's encoding is not UTF-8 and lacks one of the characters.
      new DeadLetters(c -> c > 0 && c < 128, '?').insert(inbox, message, attempts, error);
    }
  }

  private void insert(Inbox inbox, Envelope message, int attempts, Throwable error)
      throws SQLException {
    var headers = new LinkedHashMap<String, String>();
    message.headers.forEach((name, value) -> headers.put(clean(name), clean(value)));
    Object[] values = {
      inbox.consumer,
      message.id,
      clean(message.topic, TOPIC_MAX),
      message.partition,
      message.offset,
      message.key,
      message.payload,
      message.contentType == null ? null : clean(message.contentType),
      Json.object(headers),
      attempts,
      clean(Errors.describe(error), ERROR_MAX)
    };
    inbox.transactions.run(
        tx -> {
          if (MySql.is(tx)) {
            MySql.call(tx, "dead_letter", values);
          } else {
            inbox.schema.call(tx, CALL, row -> null, values);
          }
        });
  }

  private String clean(String text) {
    return clean(text, text.length());
  }

  private String clean(String text, int limit) {
    int[] points =
        text.codePoints().limit(limit).map(c -> storable.test(c) ? c : replacement).toArray();
    return new String(points, 0, points.length);
  }
}
