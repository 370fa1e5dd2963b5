"""The Rust crates' packages, features and docs. `cargo test` runs their other tests."""

import os
import re
import tarfile

import pytest

from support import CLIENTS, ROOT, run

# One worker packages the crates once.
pytestmark = pytest.mark.xdist_group("rust")

TESTS = CLIENTS / "rust/tests/client"
QUICKSTART = "quickstart/rust.md"
INSTALL = "guides/install.md"
INCLUDE = re.compile(r'(?:include(?:_str|_bytes)?!\(\s*(concat!\(\s*)?|#\[path = )"([^"]*)"')


def blocks(page):
    return re.findall(r"^```rust\n(.*?)^```", (ROOT / "docs" / page).read_text(), re.M | re.S)


def command(page, start):
    """The first command on a page that starts with `start`."""
    return re.search(rf"^(?:\$ )?({start} .*)", (ROOT / "docs" / page).read_text(), re.M)[1]


@pytest.fixture(scope="module")
def packages(tmp_path_factory):
    """Every crate of the workspace, packaged and unpacked, by name."""
    directory = tmp_path_factory.mktemp("packages")
    package = command(INSTALL, "cargo package").split()
    run(*package, "--allow-dirty", "--offline", "--target-dir", directory, cwd=ROOT)
    for crate in directory.glob("package/*.crate"):
        with tarfile.open(crate) as archive:
            archive.extractall(directory / "unpacked")
    return {path.name.rpartition("-")[0]: path for path in (directory / "unpacked").iterdir()}


def test_packages_contain_every_file_that_they_include(packages):
    found = set()
    for package in packages.values():
        for source in package.rglob("*.rs"):
            for is_prefix, name in INCLUDE.findall(source.read_text()):
                path = (source.parent / (os.path.dirname(name) if is_prefix else name)).resolve()
                assert path.is_relative_to(package) and path.exists(), f"{source} includes {name}"
                found.add(path.name)
    assert "openapi.json" in found
    assert (packages["outbox-cli"] / "src/allocator.c").exists()


@pytest.mark.parametrize(
    ("features", "wanted", "unwanted"),
    [
        ("tokio-postgres", "tokio-postgres", {"sqlx", "diesel"}),
        ("diesel", "diesel", {"sqlx", "tokio", "pq-sys"}),
        ("diesel-async", "diesel-async", {"sqlx", "pq-sys"}),
        ("kafka,relay", "rdkafka", {"sqlx", "outbox-broker", "outbox-log-broker", "lapin"}),
        ("sqlx-postgres", "sqlx-postgres", {"libsqlite3-sys", "rdkafka", "tokio-postgres"}),
    ],
)
def test_a_feature_pulls_in_no_other_driver_or_broker(features, wanted, unwanted):
    tree = ["cargo", "tree", "--frozen", "--package=commitsend", "--edges=no-dev", "--prefix=none"]
    names = {line.split()[0] for line in run(*tree, "-F", features, cwd=ROOT).splitlines()}
    assert wanted in names
    assert not names & unwanted


def test_code_in_the_docs_is_what_cargo_test_compiles():
    programs = [(TESTS / f"quickstart/{name}.rs").read_text() for name in ("producer", "consumer")]
    assert blocks(QUICKSTART) == programs
    compiled = (TESTS / "manual.rs").read_text()
    assert blocks("clients/rust.md")
    for block in blocks("clients/rust.md"):
        assert " ".join(block.split()) in " ".join(compiled.split()), block
