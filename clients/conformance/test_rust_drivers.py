"""The Rust library fits into a service with its own driver, versions and TLS."""

import json
import os
import shutil
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest

from database import Database, MySql
from support import CLIENTS, DOWNLOADS, ROOT, run
from test_packages import repository  # noqa: F401

pytestmark = pytest.mark.xdist_group("rust")

LITE = ROOT / "outbox-core/lite"
DRIVERS = CLIENTS / "rust/drivers"
MANIFEST = tomllib.loads((LITE / "Cargo.toml").read_text())
SERVICE = """[package]
name = "shop"
edition = "2024"
[dependencies]
serde = { version = "1", features = ["derive"] }
serde_json = "1"
"""
SQLX = '{{ version = "{}", default-features = false, features = ["runtime-tokio", {}] }}'
SEA_ORM = '{{ version = "{}", features = ["runtime-tokio-native-tls", "sqlx-postgres"] }}'
# The feature, and the service's only other dependency.
SERVICES = [
    (None, "sqlx = " + SQLX.format("0.7", '"postgres"')),
    ("sqlx08-postgres", "sqlx = " + SQLX.format("0.8", '"postgres", "tls-rustls"')),
    ("sqlx08-mysql", "sqlx = " + SQLX.format("0.8", '"mysql"')),
    ("sqlx09-postgres", "sqlx = " + SQLX.format("0.9", '"postgres", "tls-rustls-aws-lc-rs"')),
    ("sqlx09-mysql", "sqlx = " + SQLX.format("0.9", '"mysql"')),
    ("sea-orm1", "sea-orm = " + SEA_ORM.format(1)),
    ("sea-orm2", "sea-orm = " + SEA_ORM.format(2)),
    ("diesel-postgres", 'diesel = { version = "2", features = ["postgres"] }'),
    ("diesel-mysql", 'diesel = { version = "2", features = ["mysql"] }'),
    ("tokio-postgres", 'tokio-postgres = "0.7"'),
]
# These may gain features, such as uuid's `v7`. No driver or TLS library may.
SHARED = {"base64", "chrono", "getrandom", "libc", "serde", "serde_core", "serde_json", "uuid"}


def cargo(*arguments, cwd, **variables):
    metadata = json.loads(run("cargo", "metadata", "--no-deps", "--format-version=1", cwd=ROOT))
    settings = DOWNLOADS | {
        "CARGO_TARGET_DIR": f"{metadata['target_directory']}/drivers",
        "CARGO_INCREMENTAL": "0",
        "CARGO_PROFILE_DEV_DEBUG": "false",
    }
    return run("cargo", *arguments, cwd=cwd, **settings | variables)


@pytest.mark.parametrize(("feature", "driver"), SERVICES, ids=[str(one[0]) for one in SERVICES])
def test_lite_adds_at_most_ten_crates_and_changes_none(feature, driver, tmp_path):
    (tmp_path / "src").mkdir()
    (tmp_path / "src/lib.rs").touch()
    shutil.copy(ROOT / "Cargo.lock", tmp_path)

    def crates(more=""):
        (tmp_path / "Cargo.toml").write_text(f"{SERVICE}{driver}\n{more}")
        tree = cargo("tree", "--edges=no-dev", "--prefix=none", "--format={p}|{f}", cwd=tmp_path)
        rows = (line.removesuffix(" (*)").split("|") for line in tree.splitlines())
        return {(*package.split()[:2], features) for package, features in rows}

    before = crates()
    features = json.dumps([feature] if feature else [])
    after = crates(f"commitsend-lite = {{ path = {json.dumps(str(LITE))}, features = {features} }}")
    added = {one[:2] for one in after} - {one[:2] for one in before}
    print(len(added), sorted(added))
    assert len(added) <= 10
    assert "cc" not in dict(added)
    assert {name for name, *_ in before - after} <= SHARED


def test_every_feature_of_lite_passes_clippy():
    cargo("clippy", "--locked", "--all-features", "--", "--deny=warnings", cwd=LITE)


def test_lite_has_no_code_for_one_platform():
    for source in LITE.glob("src/**/*.rs"):
        assert not {"unix", "windows", "target_os"} & set(words(source.read_text())), source


def words(code):
    lines = (line for line in code.splitlines() if not line.lstrip().startswith("//"))
    return "".join(c if c.isalnum() or c == "_" else " " for c in " ".join(lines)).split()


@pytest.fixture
def empty(request) -> Iterator[str]:
    """The URL of a database without the outbox."""
    database = MySql() if request.param == "mysql" else Database()
    if request.param == "mysql":
        database.execute(f"drop database {database.name}")
        database.execute(f"create database {database.name}")
    yield database.url
    database.drop()


def locked(name: str) -> Path:
    """A crate of `drivers/`, which starts from the workspace's versions."""
    shutil.copy(ROOT / "Cargo.lock", DRIVERS / name)
    return DRIVERS / name


@pytest.mark.parametrize(
    ("driver", "empty"),
    [
        *(
            (one, kind)
            for one in ("sqlx08", "sea-orm1", "sea-orm2")
            for kind in ("postgres", "mysql")
        ),
        ("diesel-mysql", "mysql"),
    ],
    indirect=["empty"],
)
def test_driver_passes_the_suite(driver, empty):
    cargo("run", "--features", driver, "--", driver, empty, cwd=locked("current"))


@pytest.mark.parametrize("empty", ["postgres"], indirect=True)
def test_own_driver_passes_the_suite(empty):
    cargo("run", "--", empty, cwd=locked("own"))


def test_lite_runs_with_its_oldest_rust_and_dependencies(repository, tmp_path):  # noqa: F811
    rust, crate = f"rust={MANIFEST['package']['rust-version']}", tmp_path / "oldest"
    create = ["micromamba", "create", "-y", "-p", tmp_path / "rust", "-c", "conda-forge", rust]
    run(*create, **DOWNLOADS)
    shutil.copytree(DRIVERS / "oldest/src", crate / "src")
    # With a path into the clone, an old Cargo would have to read the workspace's manifest.
    manifest = (DRIVERS / "oldest/Cargo.toml").read_text()
    source = f"git = {json.dumps(repository)}"
    local = 'path = "../../../../outbox-core/lite"'
    (crate / "Cargo.toml").write_text(manifest.replace(local, source))
    cargo("generate-lockfile", "-Zminimal-versions", cwd=crate, RUSTC_BOOTSTRAP="1")
    old = {"PATH": f"{tmp_path}/rust/bin:{os.environ['PATH']}", "CARGO_TARGET_DIR": "target"}
    assert MANIFEST["package"]["rust-version"] in cargo("--version", cwd=crate, **old)
    assert cargo("run", "--locked", cwd=crate, **old) == "order 42\n"


def test_lite_compiles_with_its_oldest_drivers():
    cargo("check", "--features", "drivers", cwd=locked("oldest"))
