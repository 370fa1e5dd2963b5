package commitsend;

import java.util.ArrayDeque;
import java.util.Deque;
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

  boolean isCreatingBean() {
    return false;
  }

  private static final class Present extends SpringHooks {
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
    boolean isCreatingBean() {
      return StackWalker.getInstance()
          .walk(
              all ->
                  all.anyMatch(
                      at -> at.getClassName().startsWith("org.springframework.beans.factory.")));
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
