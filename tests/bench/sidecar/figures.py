"""The rows. Each function measures one run of one build."""

import random
import re
import time
from contextlib import ExitStack
from itertools import pairwise
from pathlib import Path
from statistics import median

from rig import BenchmarkError, run
from scene import Scene, Setting, scene
from servers import MySql, Postgres

Figures = dict[str, float]

RELAYS = 20
DRAINED = 600_000
# Of each build in the row `silence`. Their messages take turns, which shortens the run.
COPIES = 6


def idle(scene: Scene) -> Figures:
    """A standby's transactions are the difference between 20 relays and one."""
    scene.lead()
    _, alone = watch(scene)
    relays = [scene.relay() for _ in range(RELAYS - 1)]
    connections, together = watch(scene)
    for relay in relays:
        relay.check()
        relay.process.terminate()
    figures = {"connections of 20 idle relays": connections}
    # Relays with many stores divide them, so none stands by.
    if len(scene.databases) == 1:
        figures["a standby's transactions a second"] = (together - alone) / (RELAYS - 1)
    return figures


def watch(scene: Scene) -> tuple[float, float]:
    """Returns the connections and the transactions a second. On MySQL it counts statements."""

    def transactions() -> float:
        if isinstance(scene.server, MySql):
            return float(
                scene.server.sql("mysql", "show global status like 'Questions'").split()[1]
            )
        query = "select sum(xact_commit + xact_rollback) from pg_stat_database"
        return scene.server.numbers("postgres", f"{query} where datname <> 'postgres'")[0]

    def connections() -> int:
        time.sleep(1)
        sockets = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()]
        established = (f"0100007F:{scene.setting.port:04X}", "01")
        count = sum((fields[2], fields[3]) == established for fields in sockets)
        return count - len(scene.writers) * (scene.setting.port == scene.server.port)

    time.sleep(5)
    before, began = transactions(), time.monotonic()
    counts = [connections() for _ in range(10)]
    return median(counts), (transactions() - before) / (time.monotonic() - began)


def stop(scene: Scene) -> Figures:
    """The longest time without an arrival from a store, at 100 messages a second in all."""

    def write(seconds: float) -> None:
        until, stores = time.monotonic() + seconds, len(scene.databases)
        while time.monotonic() < until:
            for store in range(stores):
                scene.enqueue(store)
                time.sleep(0.01)

    leader = scene.lead()
    scene.relay()
    write(4 + random.random())
    signalled = time.monotonic()
    leader.process.terminate()
    write(6)
    times: dict[int, list[float]] = {}
    for at, store in [*scene.webhook.arrivals, (time.monotonic(), 0)]:
        times.setdefault(store, [signalled]).extend([at] * (at > signalled))
    pause = max(b - a for arrivals in times.values() for a, b in pairwise(arrivals))
    return {"pause at the leader's SIGTERM, seconds": pause}


def hot_row(scene: Scene) -> Figures:
    """One client updates one row. It does not wait for the disk, which would hide the effect."""
    server, script = scene.server, scene.directory / "update.sql"
    assert isinstance(server, Postgres)
    script.write_text("update hot set n = n + 1 where id = 1")
    url = server.url(scene.databases[0]) + "?options=-csynchronous_commit%3Doff"

    def rate() -> float:
        table = "drop table if exists hot; create table hot (id int primary key, n bigint)"
        server.sql(scene.databases[0], f"{table}; insert into hot values (1, 0)")
        output = run([server.programs / "pgbench", "-nM", "prepared", "-T5", "-f", script, url])
        return float(re.findall(r"tps = ([\d.]+)", output)[0])

    before = rate()
    relay = scene.lead()
    time.sleep(2)
    beside = rate()
    relay.process.terminate()
    relay.process.wait()
    return {
        "a hot row's updates beside an idle relay, against none": 2 * beside / (before + rate())
    }


def drain(scene: Scene) -> Figures:
    """A single run into the bundled log, with its start and its end."""
    scene.configure('broker = "log:./log"')
    count = DRAINED // len(scene.databases)
    for database in scene.databases:
        if scene.is_mysql:
            count = DRAINED // 20
            call = "call outbox_enqueue('orders', json_quote(repeat('x', 298)), '{}');"
            calls = "\n".join(call.format(n % 4000) for n in range(count))
            scene.server.sql(database, f"begin; {calls} commit")
        else:
            call = "outbox.enqueue('orders', to_jsonb(repeat('x', 298)), (n % 4000)::text)"
            fill = f"select count({call}) from generate_series(1, {count}) n"
            scene.server.sql(database, f"{fill}; vacuum; checkpoint")
    began = time.monotonic()
    run([scene.binary, "relay", "--once"], cwd=scene.directory)
    return {"drain, messages a second": count * len(scene.databases) / (time.monotonic() - began)}


def silence(builds: list[Path], setting: Setting, seconds: float) -> list[Figures]:
    """The median time from an enqueue to its arrival, for each build. They all run at once."""
    with ExitStack() as stack:
        scenes = [stack.enter_context(scene(build, setting)) for build in builds * COPIES]
        for one in scenes:
            one.lead()
        latencies: dict[Path, list[float]] = {build: [] for build in builds}
        # The first round only starts each silence.
        for round_ in range(4):
            for one in scenes:
                began, count = time.monotonic(), len(one.webhook.arrivals)
                one.enqueue(0)
                one.await_arrivals(count + 1)
                latencies[one.binary] += [one.webhook.arrivals[-1][0] - began] * (round_ > 0)
                # A fixed pause would always end at the same point between two polls.
                pause = seconds / len(scenes) + random.random() / 4
                time.sleep(max(0, began + pause - time.monotonic()))
    if len(latencies) < len(builds):
        raise BenchmarkError("the baseline is the binary itself. Hint: pass a copy")
    return [{"latency after a silence, ms": 1000 * median(one)} for one in latencies.values()]
