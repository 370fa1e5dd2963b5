package commitsend;

import java.sql.SQLException;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.TestPlan;

/**
 * Turns a {@link FakeOutbox} on for a whole JUnit suite, and empties it before each test. Name this
 * class in {@code
 * src/test/resources/META-INF/services/org.junit.platform.launcher.TestExecutionListener}.
 */
public final class FakeOutboxListener implements TestExecutionListener {
  private final TestScope scope = TestScope.fake(() -> null);

  /** Called by JUnit. */
  public FakeOutboxListener() {}

  @Override
  public void executionStarted(TestIdentifier test) {
    scope.on();
    try {
      scope.beforeTest();
    } catch (SQLException e) {
      throw new IllegalStateException(e);
    }
  }

  @Override
  public void testPlanExecutionFinished(TestPlan plan) {
    scope.off();
  }
}
