"""Tells a consumer that listens from one that polls."""

from database import Database
from queue_calls import Message, Queue
from scenario import Start
from support import Process

LISTENER = "query ilike 'listen %outbox_inbox%' and state = 'idle'"
RECORD_FETCHES = """
create unlogged table fetched (at timestamptz, listens boolean);
alter function outbox.inbox_fetch_lanes rename to unrecorded_fetch;
create function outbox.inbox_fetch_lanes(text, uuid, text, integer, integer) returns {result}
language sql security definer as $$
    insert into public.fetched select clock_timestamp(), count(*) > 0 from pg_listening_channels();
    select * from outbox.unrecorded_fetch($1, $2, $3, $4, $5)
$$;
grant execute on function outbox.inbox_fetch_lanes to outbox_writer
"""


class Watched:
    """The consumer `billing`, whose fetches the database records.

    A listener fetches once a second by itself, and any other consumer at least five times. The
    scenarios wait for either rate, so a slow machine only delays them.
    """

    def __init__(self, db: Database, consume: Start, **options: object) -> None:
        result = db.value("select pg_get_function_result('outbox.inbox_fetch_lanes'::regproc)")
        db.execute(RECORD_FETCHES.format(result=result))
        self.db = db
        self.process = consume(CONSUMER="billing", **options)

    def until_fetching_often(self, *payloads: str) -> None:
        self.until_fetches(10, "< '4.5 s'", payloads)

    def until_fetching_seldom(self, *payloads: str) -> None:
        self.until_fetches(3, "> '1.8 s'", payloads)

    def until_fetches(self, count: int, span: str, payloads: tuple[str, ...]) -> None:
        """Keeps notifying until `count` consecutive new fetches take a time that meets `span`."""

        def is_met() -> bool:
            for payload in payloads:
                self.db.execute("select pg_notify('outbox_inbox', %s)", payload)
            last = f"select at from fetched order by at desc limit {count}"
            condition = f"count(*) = {count} and max(at) - min(at) {span}"
            return bool(self.db.value(f"select {condition} from ({last}) last"))

        self.db.execute("delete from fetched where not listens")
        self.process.until(is_met, f"{count} fetches take {span}")

    def expect_message_without_notification(self) -> None:
        Queue(self.db).append(Message("k", 0))
        self.process.until(self.db.applied, "the message is applied")

    def stop(self) -> None:
        self.process.stop()
        assert not self.db.value("select bool_or(listens) from fetched")


def until_listening(db: Database, consumer: Process) -> None:
    consumer.until(lambda: db.sessions(LISTENER) == 1, "it listens")
