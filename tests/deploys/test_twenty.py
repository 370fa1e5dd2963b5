"""Twenty relays move from the bundled broker to Apache Kafka and back, under traffic."""

import uuid

from databases import as_text
from processes import Process
from service import PATIENCE, Version
from support import reserved_port, variable, wait

REPLICAS = 20


def roll(service, relays, before, after):
    """Replaces four replicas at a time. In each step but the last, an old one restarts."""
    new = []
    while relays:
        started = [service.spawn(after) for _ in range(4)]
        for relay in started:
            service.await_start(relay)
            relays.pop().stop()
        new += started
        if relays:
            relays[0].kill()
            relays[0] = service.start(before)
    return new


def address(version):
    return version.broker.partition("://")[2]


def is_finished(outbox, version):
    """Whether the consumer has committed every record of the version's broker."""

    def describe(*what):
        return outbox.run(*what, "--broker", address(version)).json

    topics = [describe("topic", "describe", topic) for topic in version.topics]
    ends = [partition["end"] for topic in topics for partition in topic["partitions"]]
    offsets = describe("group", "describe", "billing")["offsets"]
    return sum(ends) == sum(o["committed"] for o in offsets if o["topic"] in version.topics)


def test_deploy_to_kafka_and_rollback_apply_every_message_once_and_in_order(service):
    service.lease_seconds = 5
    outbox, store, prefix = service.outbox, service.stores["a"], uuid.uuid4().hex[:8]
    orders, refunds = f"{prefix}.orders", f"{prefix}.refunds"
    port = service.stack.enter_context(reserved_port())
    broker = [outbox.binary, "broker", "--listen", f"127.0.0.1:{port}"]
    service.serve(Process(outbox, "broker", broker), port)
    old = Version(f"log://127.0.0.1:{port}", (orders,))
    new = Version(variable("OUTBOX_TEST_KAFKA_URL"), (orders, refunds))
    for version in (old, new):
        for topic in version.topics:
            outbox.run("topic", "create", topic, "--partitions", "2", "--broker", address(version))

    def consume(version):
        """Both share one inbox: what a killed leader had not settled takes both ways."""
        command = [variable("OUTBOX_TEST_SERVICE"), "service", "consumer", store.url]
        name = version.broker.partition(":")[0]
        command += [version.broker, "billing", f"{prefix}.*"]
        return service.launch(Process(outbox, f"consumer-{name}", command))

    def follow(consumer, before, after):
        """A key keeps its order only if the consumer finishes the former broker first."""
        wait(f"the end of {before.broker}", lambda: is_finished(outbox, before), PATIENCE)
        assert consumer.is_running()
        consumer.stop()
        return consume(after)

    def applied():
        return [int(as_text(p)) for (p,) in service.sql("select payload from effect order by n")]

    def await_applied():
        wanted = set(range(len(service.commits)))
        wait(f"{len(wanted)} effects", lambda: wanted <= set(applied()), PATIENCE)

    consumer = consume(old)
    relays, topics = [service.spawn(old) for _ in range(REPLICAS)], [orders]
    with service.traffic(topics):
        for relay in relays:
            service.await_start(relay)
        await_applied()
        topics.append(refunds)
        relays = roll(service, relays, old, new)
        consumer = follow(consumer, old, new)
        await_applied()
        topics.remove(refunds)
        relays = roll(service, relays, new, old)
        consumer = follow(consumer, new, old)
        await_applied()
    await_applied()

    assert all(process.is_running() for process in [consumer, *relays])
    service.assert_exact(applied())
    assert f"were sent to {new.broker}" in service.status()
