"""The five services in examples/ behave alike, and the quickstarts are cut from them."""

import functools
import os
import re
from pathlib import Path

import pytest

from brokers import Kafka
from pages import blocks
from python_project import EmptyMySql
from shop import EXAMPLES, check_shop, install_outside, rows, sources
from support import CLIENTS, DOWNLOADS, ROOT, build, run, unique, variable
from test_packages import BROKER_LIBRARIES, orders, owner_url, repository  # noqa: F401

QUICKSTARTS = EXAMPLES | {"mysql": EXAMPLES["python"]}
WIRING_HEADING = "\n## Start and stop the consumer"


@functools.cache
def install(language: str) -> Path:
    if language != "rust":
        build(CLIENTS / language)
    run("./service", "install", cwd=EXAMPLES[language], **DOWNLOADS)
    return EXAMPLES[language]


@pytest.fixture(params=[pytest.param(one, marks=pytest.mark.xdist_group(one)) for one in EXAMPLES])
def example(request: pytest.FixtureRequest) -> Path:
    return install(request.param)


def test_example_runs_without_a_broker_and_then_on_kafka(
    example: Path,
    owner_url: str,  # noqa: F811
    request: pytest.FixtureRequest,
) -> None:
    check_shop(example, owner_url)
    topic: Kafka = request.getfixturevalue("orders")
    check_shop(example, owner_url, BROKER_URL=topic.url)
    assert topic.unacknowledged(unique("nobody")) == 1
    assert rows(owner_url, "select count(*) from invoices") == [(2,)]


@pytest.mark.xdist_group("python")
@pytest.mark.parametrize("language", ["python"])
def test_example_runs_on_mysql(language: str, request: pytest.FixtureRequest) -> None:
    database, example = EmptyMySql(), install(language)
    request.addfinalizer(database.drop)
    database.execute(f"create user {database.name}")
    request.addfinalizer(lambda: database.execute(f"drop user {database.name}"))
    database.execute(f"grant all privileges on {database.name}.* to {database.name}")
    url = re.sub("//.*@", f"//{database.name}@", database.url)
    check_shop(example, url)
    run("./service", "test", cwd=example, DATABASE_URL=url)


@pytest.mark.xdist_group("python")
@pytest.mark.parametrize("language", ["python"])
def test_example_gets_its_destinations_from_the_quickstarts_commands(
    language: str,
    owner_url: str,  # noqa: F811
    tmp_path: Path,
) -> None:
    run("./service", "migrate", cwd=install(language), DATABASE_URL=owner_url)
    [steps] = [one for one in blocks(f"docs/quickstart/{language}.md", "sh") if "init" in one]
    path = f"{Path(variable('OUTBOX_TEST_BINARY')).parent}:{os.environ['PATH']}"
    rows(owner_url, "select outbox.enqueue('orders', '{}')")
    run("bash", "-ec", f"{steps.strip()} --once", cwd=tmp_path, PATH=path, DATABASE_URL=owner_url)
    queued = rows(owner_url, "select consumer from outbox.inbox_deferred order by 1")
    assert queued == [("billing",), ("receipts",)]


def test_example_passes_its_own_test_and_leaves_no_message(
    example: Path,
    owner_url: str,  # noqa: F811
) -> None:
    for step in ("migrate", "test"):
        run("./service", step, cwd=example, DATABASE_URL=owner_url, **DOWNLOADS)
    assert rows(owner_url, "select count(*) from outbox.message") == [(0,)]


def test_example_passes_its_lint_step(example: Path) -> None:
    run("./service", "lint", cwd=example, **DOWNLOADS)


@pytest.mark.parametrize("source", ["package", "git"])
def test_example_installs_outside_the_checkout(
    built: Path,
    source: str,
    owner_url: str,  # noqa: F811
    tmp_path: Path,
    request: pytest.FixtureRequest,
) -> None:
    """test_rust.py does the same for Rust."""
    git = {"OUTBOX_GIT": request.getfixturevalue("repository")} if source == "git" else {}
    copy = install_outside(built.name, tmp_path, source, **git)
    assert [path for name in BROKER_LIBRARIES for path in copy.rglob(name)] == []
    check_shop(copy, owner_url)


def code_blocks(text: str) -> list[str]:
    found = re.findall(r"^ *```(\w*)[^\n]*\n(.*?)^ *```", text, re.M | re.S)
    return [code for language, code in found if language not in ("sh", "console")]


def unindented(code: str) -> str:
    return "".join(f"\n{line.strip()}" for line in code.splitlines() if line.strip()) + "\n"


@pytest.mark.parametrize("page", QUICKSTARTS)
def test_quickstart_is_cut_from_its_example(page: str) -> None:
    files = [*sources(QUICKSTARTS[page]), *ROOT.glob("examples/outbox*.toml")]
    texts = [unindented(file.read_text()) for file in files if file.suffix != ".md"]
    excerpts = code_blocks((ROOT / f"docs/quickstart/{page}.md").read_text())
    assert excerpts
    assert [one for one in excerpts if not any(unindented(one) in text for text in texts)] == []


@pytest.mark.parametrize("page", EXAMPLES)
def test_quickstart_wires_a_consumer_in_ten_lines(page: str) -> None:
    section = (ROOT / f"docs/quickstart/{page}.md").read_text().partition(WIRING_HEADING)[2]
    lines = unindented("".join(code_blocks(section.partition("\n## ")[0]))).splitlines()
    counted = [line for line in lines if not re.match(r"$|(import|from|use|#) |//", line)]
    assert 0 < len(counted) <= 10
