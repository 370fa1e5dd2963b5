package commitsend;

/** An event type has no handler. A consumer then follows its {@link OnUnknownType}. */
public final class UnknownTypeException extends PermanentException {
  private static final long serialVersionUID = 1L;

  /** A handler that dispatches on the type by itself may throw this too. */
  public UnknownTypeException(String type) {
    super("no handler for event type \"" + type + "\". Hint: add a handler, or ignore the type");
  }
}
