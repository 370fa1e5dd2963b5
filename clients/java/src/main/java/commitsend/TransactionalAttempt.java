package commitsend;

import java.sql.Connection;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CancellationException;

/** An attempt in one transaction: the claim, the handler and the commit. */
final class TransactionalAttempt extends Attempt {
  private boolean foundEarlierCommit;

  /** The scope outlasts the handler, because the commit's callbacks may enqueue too. */
  private Runnable leaveScope = () -> {};

  TransactionalAttempt(List<Job> jobs, Settings settings, ConsumerDatabase database) {
    super(jobs, settings, database);
  }

  @Override
  protected void execute() throws Exception {
    try {
      transaction.run(jobs, this::choose);
    } finally {
      leaveScope.run();
    }
  }

  @Override
  Cause cause() {
    if (foundEarlierCommit) {
      return Cause.CONSUMER;
    }
    return handled.isEmpty() ? Cause.DATABASE : Cause.HANDLER;
  }

  private TransactionalWork<Exception> choose(List<Verdict> verdicts) {
    foundEarlierCommit = findEarlierCommit(verdicts);
    if (foundEarlierCommit) {
      throw new CancellationException();
    }
    var applying = new ArrayList<Job>(jobs.size());
    for (int i = 0; i < jobs.size(); i++) {
      if (verdicts.get(i) == Verdict.APPLY) {
        applying.add(jobs.get(i));
      }
    }
    return applying.isEmpty() ? null : tx -> handle(applying, tx);
  }

  private void handle(List<Job> applying, Connection tx) throws Exception {
    List<ReceivedMessage> messages = enterHandler(applying);
    leaveScope = Handled.enter(messages);
    try {
      settings.handler().handle(messages, tx);
    } finally {
      leaveHandler();
    }
  }
}
