package commitsend;

/** The error that stopped an {@link InboxConsumer}, such as a missing schema or privilege. */
public final class ConsumerException extends RuntimeException {
  private static final long serialVersionUID = 1L;

  ConsumerException(String consumer, Throwable cause) {
    super("consumer \"" + consumer + "\" stopped: " + Errors.describe(cause), cause);
  }
}
