package commitsend;

/** Thrown when a call that must be part of a transaction is made outside one. */
public final class NoTransactionException extends IllegalStateException {
  private static final long serialVersionUID = 1L;

  /** For integrations that detect a missing transaction themselves. */
  public NoTransactionException(String message) {
    super(message);
  }
}
