"""The Rust crates and the binary work outside the checkout. `cargo test` runs their other tests."""

import json
import os
import re
import shutil
import subprocess
import tarfile
import tomllib

import pytest

from shop import check_shop, copy_example
from support import CLIENTS, DOWNLOADS, ROOT, run, unique
from test_packages import dist, orders, owner_url, repository  # noqa: F401

# The tests that build share one target directory.
pytestmark = pytest.mark.xdist_group("rust")

TESTS = CLIENTS / "rust/tests/client"
QUICKSTART = "quickstart/rust.md"
INSTALL = "guides/install.md"
INCLUDE = re.compile(r'(?:include(?:_str|_bytes)?!\(\s*(concat!\(\s*)?|#\[path = )"([^"]*)"')
# Replaces the function in the tests' main.rs, which would compile sqlx.
MIGRATE = """
fn migrate(url: &str) -> support::Outcome {
    let mut outbox = std::process::Command::new(std::env::var("OUTBOX_TEST_BINARY")?);
    assert!(outbox.args(["migrate", "--store", url]).status()?.success());
    Ok(())
}
"""


def blocks(page):
    return re.findall(r"^```rust\n(.*?)^```", (ROOT / "docs" / page).read_text(), re.M | re.S)


def command(page, start):
    """The first command on a page that starts with `start`."""
    return re.search(rf"^(?:\$ | +)?({start} .*)", (ROOT / "docs" / page).read_text(), re.M)[1]


@pytest.fixture(scope="module")
def packages(tmp_path_factory):
    """The crates of `cargo xtask dist`, unpacked, by name."""
    directory = tmp_path_factory.mktemp("packages")
    dist("crates", "--into", directory / "package")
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


def test_packages_need_no_crate_of_the_workspace_that_is_not_packaged(packages):
    for package in packages.values():
        manifest = (package / "Cargo.toml").read_text()
        used = re.findall(r"^\[.*dependencies\.((?:outbox|commitsend)-[\w-]+)\]", manifest, re.M)
        assert set(used) <= set(packages), package.name
    assert "outbox-core" in packages and "xtask" not in packages


def test_release_binary_is_stripped():
    """Cargo strips no package that has settings of its own, unless they repeat `strip`."""
    release = tomllib.loads((ROOT / "Cargo.toml").read_text())["profile"]["release"]
    assert release["package"].get("outbox-cli", release).get("strip") is True


def test_readme_has_the_install_command_that_is_tested():
    with_broker = f"{command(INSTALL, 'cargo install')} --features rabbitmq"
    assert command("../README.md", "cargo install") == with_broker


@pytest.mark.parametrize(
    ("features", "wanted", "unwanted"),
    [
        ("tokio-postgres", "tokio-postgres", {"sqlx", "diesel"}),
        ("diesel", "diesel", {"sqlx", "tokio", "pq-sys"}),
        ("diesel-async", "diesel-async", {"sqlx", "pq-sys"}),
        ("consumer", "outbox-consumer", {"sqlx", "outbox-broker-adapters", "ring"}),
        ("consumer,relay,sqlx-postgres", "outbox-relay", {"rdkafka", "outbox-broker", "lapin"}),
        ("kafka,relay", "rdkafka", {"sqlx", "outbox-broker", "lapin"}),
        ("sqlx-postgres", "sqlx-postgres", {"libsqlite3-sys", "rdkafka", "tokio-postgres"}),
    ],
)
def test_a_feature_pulls_in_no_other_driver_or_broker(features, wanted, unwanted):
    tree = ["cargo", "tree", "--locked", "--package=commitsend", "--edges=no-dev", "--prefix=none"]
    lines = run(*tree, "-F", features, cwd=ROOT, **DOWNLOADS).splitlines()
    names = {line.split()[0] for line in lines}
    assert wanted in names
    assert not names & unwanted


def test_rustdoc_builds_as_on_the_registry_s_site_and_labels_features():
    flags = "--cfg docsrs --deny warnings"
    target = ROOT / "target/docsrs"
    doc = ["cargo", "doc", "--locked", "--package=commitsend", "--all-features", "--no-deps"]
    variables = {"RUSTC_BOOTSTRAP": "commitsend", "RUSTDOCFLAGS": flags, "OPENSSL_NO_VENDOR": "1"}
    run(*doc, f"--target-dir={target}", cwd=ROOT, **variables, **DOWNLOADS)
    front = (target / "doc/commitsend/index.html").read_text()
    item = r'<dt><a class="\w+" href="[^"]*" title="\w+ commitsend::(\w+)"'
    listed = set(re.findall(item, front))
    assert {"Outbox", "Consumer", "RunGroup", "relay"} <= listed
    assert not {"Stretch", "Reply", "Error", "diesel", "sqlx_postgres"} & listed
    assert "Available on crate feature `consumer` only" in front


def test_kafka_feature_alone_has_the_protocol_features_that_it_needs():
    """A build of the workspace cannot show this, because other crates enable them too."""
    tree = ["cargo", "tree", "--locked", "--package=commitsend", "--edges=no-dev", "--prefix=none"]
    lines = run(*tree, "-F", "kafka", "--format={p} {f}", cwd=ROOT, **DOWNLOADS).splitlines()
    features = next(line for line in lines if line.startswith("proto-kafka ")).split()[2]
    assert {"broker", "client"} <= set(features.split(","))


def test_code_in_the_docs_is_what_cargo_test_compiles():
    compiled = (TESTS / "manual.rs").read_text()
    assert blocks("clients/rust.md")
    for block in blocks("clients/rust.md"):
        assert " ".join(block.split()) in " ".join(compiled.split()), block


@pytest.fixture
def shell(repository):  # noqa: F811
    """Runs a command that builds with Cargo, unoptimized, in one shared target directory."""
    metadata = json.loads(run("cargo", "metadata", "--no-deps", "--format-version=1", cwd=ROOT))
    variables = DOWNLOADS | {
        "OUTBOX_GIT": repository,
        "CARGO_TARGET_DIR": f"{metadata['target_directory']}/outside",
        "CARGO_INCREMENTAL": "0",
        "CARGO_PROFILE_DEV_DEBUG": "false",
        "CARGO_PROFILE_DEV_DEBUG_ASSERTIONS": "false",
        "MAKEFILES": str(ROOT / ".cargo/debug-build.mk"),
    }
    if subprocess.run(["sh", "-c", "pkg-config --exists openssl"]).returncode == 0:
        variables["OPENSSL_NO_VENDOR"] = "1"
    return lambda line, cwd: run("bash", "-ec", line, cwd=cwd, **variables)


def new_service(directory):
    """The example without our crate, at the workspace's locked versions."""
    service = copy_example("rust", directory)
    manifest = service / "Cargo.toml"
    manifest.write_text(re.sub(r"(?m)^(commitsend|kafka) = .*\n", "", manifest.read_text()))
    shutil.copy(ROOT / "Cargo.lock", service)
    return service


def check_binary(binary):
    """The binary has the allocator's settings and Kafka."""
    confirm = dict.fromkeys(["MALLOC_CONF", "_RJEM_MALLOC_CONF"], "confirm_conf:true")
    printed = run("sh", "-c", '"$0" --version 2>&1', binary, **confirm)
    assert 'global variable malloc_conf): "background_thread:true' in printed
    (binary.parent / "outbox.toml").write_text(
        '[[destination]]\nname = "d"\ntopics = ["*"]\nbroker = "kafka://127.0.0.1"\n'
    )
    run(binary, "config", "check", cwd=binary.parent)


@pytest.fixture
def quickstart(request, owner_url):  # noqa: F811
    """Runs a built example without a broker, and then on Kafka. Takes the topic after the build."""

    def start(service, binary):
        check_binary(binary)
        check_shop(service, owner_url, binary)
        topic = request.getfixturevalue("orders")
        check_shop(service, owner_url, binary, BROKER_URL=topic.url)
        assert topic.unacknowledged(unique("nobody")), "the second message went through Kafka"

    return start


def test_newest_diesel_and_tokio_postgres_pass_the_tests(shell, tmp_path):
    """Cargo.lock may hold older versions, but a new user gets the newest."""
    shell("cargo new --lib --vcs none drivers", tmp_path)
    crate, modules = tmp_path / "drivers", ["diesel", "diesel_async", "tokio_postgres"]
    modules = ["support", *(f"with_{name}" for name in modules)]
    for name in modules:
        shutil.copy(TESTS / f"{name}.rs", crate / "src")
    (crate / "src/lib.rs").write_text("".join(f"mod {name};\n" for name in modules) + MIGRATE)
    shell(
        'cargo add commitsend --git "$OUTBOX_GIT" --features diesel-async,tokio-postgres\n'
        "cargo add diesel --no-default-features --features postgres\n"
        "cargo add chrono diesel-async serde_json tokio tokio-postgres --features tokio/macros",
        crate,
    )
    assert "test result: ok. 6 passed" in shell("cargo test --lib", crate)


def test_quickstart_runs_from_a_git_url(shell, quickstart, tmp_path):
    service = new_service(tmp_path)
    shell(command(QUICKSTART, "cargo add"), service)
    shell(f"{command(INSTALL, 'cargo install')} --features kafka --root .", tmp_path)
    shell("bin/outbox demo", tmp_path)
    shell("./service install", service)
    assert "rdkafka" not in shell("cargo tree", service)
    shell(command(QUICKSTART, "cargo add commitsend --features"), service)
    shell("./service install", service)
    quickstart(service, tmp_path / "bin/outbox")


def test_quickstart_runs_from_packages(packages, shell, quickstart, tmp_path):
    service = new_service(tmp_path)
    shutil.copytree(packages["outbox-cli"], service / "cli")
    with (service / "Cargo.toml").open("a") as manifest:
        manifest.write('commitsend = { version = "1", features = ["sqlx09-postgres", "kafka"] }\n')
        manifest.write('[workspace]\nmembers = ["cli"]\n[patch.crates-io]\n')
        for name, path in packages.items():
            if name != "outbox-cli":
                manifest.write(f"{name} = {{ path = {json.dumps(str(path))} }}\n")
    shell("cargo build --workspace --features outbox-cli/kafka", service)
    shell('mkdir bin; cp "$CARGO_TARGET_DIR"/debug/outbox bin', tmp_path)
    shell('mkdir build; cp "$CARGO_TARGET_DIR"/debug/shop build', service)
    quickstart(service, tmp_path / "bin/outbox")
