"""What relays cost as sidecars, and what a stop costs, beside another build.

Prints a table, and then one line of JSON. It needs Linux and PostgreSQL with pgbench.
"""

import argparse
import json
import signal
import sys
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path
from statistics import median

import figures
from rig import BenchmarkError
from scene import Setting, scene
from servers import mysql, pgbouncer, postgres

REPEATED = {
    "idle": figures.idle,
    "stop": figures.stop,
    "hot-row": figures.hot_row,
    "drain": figures.drain,
}
ROWS = [*REPEATED, "silence"]


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="cargo xtask bench sidecar", description=__doc__)
    add = parser.add_argument
    add("rows", nargs="*", metavar="ROW", help=f"{', '.join(ROWS)}; default: all")
    add("--binary", type=Path, required=True, help="the outbox binary")
    add("--baseline", type=Path, help="another build, to compare with")
    add("--runs", type=int, default=3, help="runs for each median; default: %(default)s")
    add("--silence", type=float, default=35, help="in seconds; default: %(default)s")
    add("--stores", type=int, default=1, help="databases of each relay; default: %(default)s")
    server = parser.add_mutually_exclusive_group()
    server.add_argument("--pooler", action="store_true", help="connect through PgBouncer")
    server.add_argument("--mysqld", type=Path, help="use MySQL, with `mysql` beside this file")
    given = parser.parse_args()
    rows = [row for row in ROWS if not (given.mysqld and row == "hot-row")]
    if unknown := [row for row in given.rows if row not in rows]:
        parser.error(f"unknown row {unknown[0]}. Hint: the rows are {', '.join(rows)}")
    given.rows = given.rows or rows
    return given


def measure(given: argparse.Namespace, setting: Setting) -> dict[str, list[list[float]]]:
    """Returns the runs of each measure, for each build."""
    builds = [path.resolve() for path in (given.binary, given.baseline) if path]
    runs: dict[str, list[list[float]]] = defaultdict(lambda: [[] for _ in builds])

    def note(side: int, found: figures.Figures) -> None:
        print(builds[side], found, file=sys.stderr)
        for name, value in found.items():
            runs[name][side].append(value)

    for row in given.rows:
        if row == "silence":
            for side, found in enumerate(figures.silence(builds, setting, given.silence)):
                note(side, found)
            continue
        for turn in range(given.runs):
            # The order alternates, so that a drift of the machine's speed affects both builds.
            for side in sorted(range(len(builds)), reverse=turn % 2 == 1):
                with scene(builds[side], setting) as one:
                    note(side, REPEATED[row](one))
    return runs


def main() -> None:
    given = arguments()
    # Ends the servers and removes their files.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with ExitStack() as stack:
        if given.mysqld:
            other = stack.enter_context(mysql(given.mysqld.resolve()))
            setting = Setting(other, other.port, given.stores)
        else:
            server = stack.enter_context(postgres())
            port = stack.enter_context(pgbouncer(server.port))[1] if given.pooler else server.port
            setting = Setting(server, port, given.stores)
        runs = measure(given, setting)
    print("| measure | ours | baseline | ratio |\n|---|---|---|---|")
    for name, sides in runs.items():
        medians = [median(side) for side in sides]
        ratios = [medians[0] / baseline for baseline in medians[1:] if baseline]
        print(f"| {name} | {' | '.join(f'{value:,.2f}' for value in medians + ratios)} |")
    print(json.dumps({"bench": "sidecar", "runs": runs}))


if __name__ == "__main__":
    try:
        main()
    except BenchmarkError as error:
        sys.exit(str(error))
