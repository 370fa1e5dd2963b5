package commitsend;

/** The source of a consumer without a broker. */
final class QueueSource extends Source {
  QueueSource() {
    super(INBOX);
  }

  @Override
  void read(State state) throws InterruptedException {
    state.settings.info("has no broker, and reads only its queue in the database");
    state.stop.await();
  }
}
