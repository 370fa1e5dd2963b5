"""The schemas and drivers of earlier releases."""

import lzma
import re
import sys
from pathlib import Path
from urllib.parse import urlsplit

from database import MySql
from scenario import Db
from support import CLIENTS, DOWNLOADS, ROOT, run, variable

COMMITS = {"1.0.0": "d1a72aab", "1.1.0": "4e6f7fa2"}


def install_released_schema(release: str, db: Db, directory: Path) -> None:
    """Replaces the outbox by the store that the release recorded."""
    restore_release(release, db, directory)
    if isinstance(db, MySql):
        db.execute(f"grant execute on {db.name}.* to {db.name}")
        db.create_effects()


def restore_release(release: str, db: Db, directory: Path) -> None:
    kind = "mysql" if isinstance(db, MySql) else "postgres"
    dump = lzma.decompress((ROOT / f"tests/releases/{COMMITS[release]}/{kind}.sql.xz").read_bytes())
    script = directory / "released.sql"
    if kind == "postgres":
        database = dump.partition(b"\\connect shop\n")[2]
        script.write_bytes(
            re.sub(rb"(?m)^(ALTER .* OWNER TO .*|GRANT .* TO shop);$", b"", database)
        )
        db.execute("drop schema if exists outbox cascade")
        run("psql", "--quiet", "--set=ON_ERROR_STOP=1", "--file", script, db.url)
        return
    script.write_bytes(re.sub(rb"DEFINER=`root`@`localhost`", b"", dump))
    for statement in ("drop database", "create database", "use"):
        db.execute(f"{statement} {db.name}")
    server = urlsplit(db.url)
    login = ["-h", server.hostname, "-P", str(server.port), "-u", server.username, db.name]
    client = variable("OUTBOX_TEST_MYSQL_CLIENT")
    run(client, *login, "-e", f"source {script}", MYSQL_PWD=server.password or "")


def released_driver(release: str, runtime: str, directory: Path) -> list[str | Path]:
    """Builds a release's driver. Python's stands in for Java's and Rust's, which build slowly."""
    language = runtime if runtime in ("go", "typescript") else "python"
    archive, package = directory / "released.tar", directory / "clients" / language
    run("git", "archive", "--output", archive, COMMITS[release], f"clients/{language}", cwd=ROOT)
    run("tar", "-xf", archive, cwd=directory)
    if language == "python":
        variables = ["VARIANT=", f"PYTHONPATH={package / 'src'}"]
        return ["env", *variables, sys.executable, package / "conformance/driver.py"]
    if language == "go":
        build = ["go", "build", "-buildvcs=false", "-o", "build/", "./conformance/cmd/driver"]
        run(*build, cwd=package, GOTOOLCHAIN="local", GOWORK="off", **DOWNLOADS)
    else:
        (package / "node_modules").symlink_to(CLIENTS / "typescript/node_modules")
        run(package / "node_modules/.bin/tsc", "--noCheck", cwd=package)
    return [package / "conformance/driver"]
