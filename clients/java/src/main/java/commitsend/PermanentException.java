package commitsend;

/** Thrown by a handler to dead-letter a message without further attempts. */
public class PermanentException extends RuntimeException {
  private static final long serialVersionUID = 1L;

  /** The message is stored with the dead letter. */
  public PermanentException(String message) {
    super(message);
  }

  /** The message and the cause are stored with the dead letter. */
  public PermanentException(String message, Throwable cause) {
    super(message, cause);
  }
}
