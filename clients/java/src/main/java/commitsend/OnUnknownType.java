package commitsend;

/** What happens to a message whose event type has no handler. */
public enum OnUnknownType {
  /**
   * Its key waits for a process that knows the type. The message uses no attempts until it is 15
   * minutes old.
   */
  RETRY,
  /** It is dead-lettered at once. */
  DEAD_LETTER
}
