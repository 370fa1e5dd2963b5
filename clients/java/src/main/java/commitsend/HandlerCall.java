package commitsend;

import java.sql.SQLException;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;

/** One call of a handler without a transaction. It enforces the rules of {@link Delivery}. */
final class HandlerCall implements Delivery {
  interface Closer {
    /** Throws no checked exception but an {@code SQLException} or that of {@code work}. */
    void transact(TransactionalWork<Exception> work) throws Exception;
  }

  private final Closer closer;

  /** A test may run the handler inside its own transaction. */
  private final boolean beganInTransaction = SpringHooks.INSTANCE.isInTransaction();

  /** The transaction was opened, or the handler has returned. */
  private final AtomicBoolean used = new AtomicBoolean();

  /** Completes when the transaction has ended, with its error or null. */
  private final CompletableFuture<Throwable> closed = new CompletableFuture<>();

  private volatile List<ReceivedMessage> handled = List.of();

  HandlerCall(Closer closer) {
    this.closer = closer;
  }

  /** Throws the handler's error, or else that of its transaction. */
  void run(BatchDeliveryHandler handler, List<ReceivedMessage> messages) throws Exception {
    Throwable failure;
    handled = List.copyOf(messages);
    Runnable leaveScope = Handled.enter(messages);
    try {
      handler.handle(messages, this);
    } finally {
      leaveScope.run();
      // Another thread may still be in the transaction.
      failure = used.getAndSet(true) ? closed.join() : null;
    }
    if (failure instanceof Error error) {
      throw error;
    }
    if (failure != null) {
      throw (Exception) failure;
    }
  }

  @Override
  @SuppressWarnings("unchecked")
  public <E extends Exception> void transaction(TransactionalWork<E> work) throws SQLException, E {
    Objects.requireNonNull(work, "work");
    if (used.getAndSet(true)) {
      throw new IllegalStateException(
          "the closing transaction was already opened, or its handler has returned. Hint: call"
              + " transaction once, before the handler returns");
    }
    // This may be another thread than the handler's.
    Runnable leaveScope = Handled.enter(handled);
    try {
      if (!beganInTransaction && SpringHooks.INSTANCE.isInTransaction()) {
        // The message would be acknowledged, although the outer transaction can still roll back.
        throw new IllegalStateException(
            "the closing transaction cannot join another transaction. Hint: remove @Transactional"
                + " from the method that opens it");
      }
      closer.transact(work::run);
      closed.complete(null);
    } catch (Exception e) {
      closed.complete(e);
      throw (E) e;
    } catch (Throwable e) {
      closed.complete(e);
      throw e;
    } finally {
      leaveScope.run();
    }
  }
}
