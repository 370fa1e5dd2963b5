package commitsend;

import java.util.HashSet;
import java.util.Set;

/** Limits one kind of log line to once for each name, such as an event type. */
final class Once {
  /** The names may come from messages, so their number has a limit. */
  private static final int NAMES_MAX = 100;

  private final Set<String> names = new HashSet<>();

  /** Returns whether to log for this name. */
  synchronized boolean add(String name) {
    return isOpen(name) && names.add(name);
  }

  /** Returns whether {@link #add} would return true. */
  synchronized boolean isOpen(String name) {
    return names.size() < NAMES_MAX && !names.contains(name);
  }
}
