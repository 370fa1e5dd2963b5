package commitsend;

import java.util.ArrayDeque;
import java.util.Deque;
import java.util.regex.Pattern;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Inspects this thread's Spring transaction. Does nothing without Spring. */
class SpringHooks {
  static final SpringHooks INSTANCE =
      Classpath.has("org.springframework.transaction.support.TransactionSynchronization")
          ? Present.create()
          : new SpringHooks();

  boolean isInTransaction() {
    return false;
  }

  /** On a rollback, the actions run in reverse order. */
  void onRollback(Runnable action) {}

  /** Runs the action if code leaves the current transaction before its commit. */
  void onSuspend(Runnable action) {}

  /** Returns whether Spring is creating a bean, or calling a runner or a listener. */
  boolean isCalledByContext() {
    return false;
  }

  private static final class Present extends SpringHooks {
    private static final Pattern CONTEXT =
        Pattern.compile("org\\.springframework\\.(beans\\.factory|context|boot)\\.");

    static SpringHooks create() {
      return new Present();
    }

    @Override
    boolean isInTransaction() {
      return TransactionSynchronizationManager.isActualTransactionActive();
    }

    @Override
    void onRollback(Runnable action) {
      if (!isInTransaction() || !TransactionSynchronizationManager.isSynchronizationActive()) {
        return;
      }
      for (var registered : TransactionSynchronizationManager.getSynchronizations()) {
        if (registered instanceof Undo undo) {
          undo.actions.push(action);
          return;
        }
      }
      var undo = new Undo();
      undo.actions.push(action);
      TransactionSynchronizationManager.registerSynchronization(undo);
    }

    @Override
    void onSuspend(Runnable action) {
      if (TransactionSynchronizationManager.isSynchronizationActive()) {
        TransactionSynchronizationManager.registerSynchronization(new Suspension(action));
      }
    }

    @Override
    boolean isCalledByContext() {
      return StackWalker.getInstance()
          .walk(all -> all.anyMatch(at -> CONTEXT.matcher(at.getClassName()).lookingAt()));
    }
  }

  /** Spring suspends for REQUIRES_NEW, for NOT_SUPPORTED and for another manager's transaction. */
  private static final class Suspension implements TransactionSynchronization {
    private Runnable action;

    Suspension(Runnable action) {
      this.action = action;
    }

    @Override
    public void suspend() {
      action.run();
    }

    /** A listener that runs after the commit needs a transaction of its own. */
    @Override
    public void beforeCompletion() {
      action = () -> {};
    }
  }

  private static final class Undo implements TransactionSynchronization {
    final Deque<Runnable> actions = new ArrayDeque<>();

    @Override
    public void afterCompletion(int status) {
      if (status == STATUS_ROLLED_BACK) {
        actions.forEach(Runnable::run);
      }
    }
  }
}
