package commitsend;

import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;

/** What happens to a claimed message. */
enum Verdict {
  /** Run its handler. Its id is now in the inbox. */
  APPLY,

  /** It was applied before. */
  DUPLICATE,

  /** This copy was dead-lettered before. */
  DEAD_LETTERED,

  /** Pass it to {@code inbox_requeue}. */
  DEFER,

  /** It waits in the queue, or its job is outdated. */
  WAITING;

  /** Returns whether a job with this final verdict lets its lane continue. */
  boolean advances() {
    return this == APPLY || this == DUPLICATE || this == DEAD_LETTERED;
  }

  /** Reads the letter that {@code inbox_claim} returns for each message. */
  static List<Verdict> parse(String letters) throws SQLException {
    var verdicts = new ArrayList<Verdict>(letters.length());
    for (char letter : letters.toCharArray()) {
      verdicts.add(of(letter));
    }
    return verdicts;
  }

  private static Verdict of(char letter) throws SQLException {
    return switch (letter) {
      case 'a' -> APPLY;
      case 'd' -> DUPLICATE;
      case 'f' -> DEAD_LETTERED;
      case 's' -> DEFER;
      case 'w' -> WAITING;
      default -> throw new SQLException("inbox_claim returned the unknown verdict " + letter);
    };
  }
}
