"""`outbox reconcile` beside a bare SQL anti-join of the same ids, and its memory at ten times that.

Prints a table, and then one line of JSON. It needs Linux and PostgreSQL.
"""

import argparse
import json
import os
import signal
import subprocess
import sys
import time
from collections import defaultdict
from pathlib import Path
from statistics import median

from rig import ENVIRONMENT, BenchmarkError, Command, run
from servers import Postgres, postgres

LOST = 37
BATCH = 500_000

ANTI_JOIN = """
select m.id from outbox.message m
 where not exists (select from outbox.inbox i where i.consumer = 'billing' and i.message_id = m.id)
"""
ENQUEUE = """
select count(outbox.enqueue('orders', jsonb_build_object('order', n), key => (n % 1000)::text))
  from generate_series(1, {count}) n
"""
# As if a relay had sent every message, and the consumer had applied all but a few.
DELIVER = """
insert into outbox.inbox (consumer, message_id, accepted_at)
select 'billing', id, created_at from outbox.message
 where seq % {step} <> {step} / 2 or seq > {step} * {lost};
vacuum analyze;
checkpoint;
"""


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="cargo xtask bench anti_join", description=__doc__)
    add = parser.add_argument
    add("--binary", type=Path, required=True, help="the outbox binary")
    add("--baseline", type=Path, help="another build, to compare with")
    add("--messages", type=int, nargs="+", default=[1_000_000, 10_000_000], help="sizes")
    add("--runs", type=int, default=5, help="runs for each median; default: %(default)s")
    return parser.parse_args()


def fill(server: Postgres, binary: Path, messages: int) -> str:
    """Returns a database with a destination that has sent `messages`."""
    database = server.create()
    store: Command = ["--store", server.url(database)]
    run([binary, "migrate", *store])
    relay: Command = [binary, "relay", "--once", *store, "--broker", f"log:./log-{database}"]
    for done in range(0, messages, BATCH):
        server.sql(database, ENQUEUE.format(count=min(BATCH, messages - done)))
        run(relay, cwd=server.directory)
    server.sql(database, DELIVER.format(step=messages // LOST, lost=LOST))
    return database


def timed(command: Command) -> tuple[float, float, str]:
    """Returns the seconds, the peak MiB and the output of a command."""
    began = time.monotonic()
    with subprocess.Popen(command, env=ENVIRONMENT, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout
        output = process.stdout.read()
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
    return time.monotonic() - began, usage.ru_maxrss / 1024, output


def measure(
    server: Postgres, database: str, builds: dict[str, Path], runs: int
) -> dict[str, list[float]]:
    figures: dict[str, list[float]] = defaultdict(list)
    flags = ["--store", server.url(database), "--inbox", "own", "--late", "0s", "--json"]
    for _ in range(runs):
        seconds, _, output = timed([*server.psql(database), "-c", ANTI_JOIN])
        found = {"the anti-join": len(output.split())}
        figures["the anti-join, s"].append(seconds)
        for name, binary in builds.items():
            seconds, mib, output = timed([binary, "reconcile", *flags])
            found[name] = json.loads(output)["ledgers"][0]["missing"]
            figures[f"{name}, s"].append(seconds)
            figures[f"{name}, MiB"].append(mib)
        if set(found.values()) != {LOST}:
            raise BenchmarkError(f"{LOST} messages are lost, but these were found: {found}")
    return figures


def main() -> None:
    given = arguments()
    # Ends the server and removes its files.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    named = {"reconcile": given.binary, "baseline": given.baseline}
    builds = {name: path.resolve() for name, path in named.items() if path}
    sizes = {}
    with postgres() as server:
        for messages in given.messages:
            database = fill(server, builds["reconcile"], messages)
            sizes[messages] = measure(server, database, builds, given.runs)
            server.drop(database)
    print("| messages | measure | median |\n|---|---|---|")
    for messages, figures in sizes.items():
        for name, values in figures.items():
            print(f"| {messages:,} | {name} | {median(values):,.2f} |")
    print(json.dumps({"bench": "anti_join", "runs": sizes}))


if __name__ == "__main__":
    try:
        main()
    except BenchmarkError as error:
        sys.exit(str(error))
