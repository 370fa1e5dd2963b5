package commitsend;

import java.util.ArrayDeque;
import java.util.Deque;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ReflectionUtils;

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

  /** Writes JPA's pending changes. */
  void flush() {}

  /** Detaches JPA's entities. */
  void clear() {}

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
    void flush() {
      callEntityManagers("flush");
    }

    @Override
    void clear() {
      callEntityManagers("clear");
    }

    /** Uses reflection, because neither spring-orm nor JPA is a dependency. */
    private void callEntityManagers(String method) {
      if (isInTransaction()) {
        for (Object resource : TransactionSynchronizationManager.getResourceMap().values()) {
          if (ReflectionUtils.findMethod(resource.getClass(), "getEntityManager") != null) {
            Object entities = call(resource, "getEntityManager");
            if ((Boolean) call(entities, "isJoinedToTransaction")) {
              call(entities, method);
            }
          }
        }
      }
    }

    private static Object call(Object target, String name) {
      var method = ReflectionUtils.findMethod(target.getClass(), name);
      ReflectionUtils.makeAccessible(method);
      return ReflectionUtils.invokeMethod(method, target);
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
