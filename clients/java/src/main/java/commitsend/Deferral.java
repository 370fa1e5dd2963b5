package commitsend;

import java.time.Duration;

/**
 * Why a job goes to {@code inbox_requeue}.
 *
 * @param error null unless an attempt failed
 * @param cause the exception to log, or null
 * @param retry the wait. Null makes the error permanent, or without an attempt lets the database
 *     choose the wait
 * @param ticket the failed attempt's ticket, or null if it was the commit that failed
 */
record Deferral(String error, Throwable cause, Duration retry, String ticket, boolean usesAttempt) {
  static final Deferral WITHOUT_ERROR = new Deferral(null, null, null, null, true);

  /** Another process may know the event type, so this one plans no fetch for the retry. */
  boolean awaitsOtherProcess() {
    return !usesAttempt && Errors.decision(cause) instanceof UnknownTypeException;
  }

  boolean isFailedAttempt() {
    return error != null && usesAttempt;
  }

  Deferral withoutAttempt(Duration wait) {
    return new Deferral(error, cause, wait, ticket, false);
  }
}
