"""The tests of each client package in the releases from 1.1.0 on pass with the current package."""

import json
import os
import re
import shutil
from pathlib import Path
from xml.etree import ElementTree

import pytest

from support import DOWNLOADS, ROOT, run, variable
from test_packages import repository  # noqa: F401

RELEASES = ROOT / "tests/releases"
RECORDED = re.findall(r"^# release (\w+)", (RELEASES / "api.txt").read_text(), re.MULTILINE)
# The tests, and the inputs that they read. Go's other tests are inside the packages that they test.
TESTS = [
    "clients/conformance/vectors",
    "clients/go/internal/tests",
    "clients/java/src/test",
    "clients/python/tests",
    "clients/rust/conformance/tests",
    "clients/rust/tests",
    "clients/typescript/test",
    "docs/quickstart",
]
# These tests demand what breaks an earlier release's programs (tests/releases/README.md).
CONFLICTS = {
    ("94bb27af", "java"): {
        "onlyWhatTheCommitWouldWriteOnThisConnectionIsLocked",
        "entitiesCanBeCompletedAfterTheEnqueue",
        "versionConflictIsThrownAtTheCommit",
        "tableThatCannotBeLockedOnlyWarns",
        "locksChangedRowsBeforeEnqueue",
    },
}


@pytest.fixture(params=RECORDED[RECORDED.index("4e6f7fa2") :])
def release(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def tree(release: str, repository: str, tmp_path: Path) -> Path:  # noqa: F811
    """A copy of the working tree with a release's tests in place of its own."""
    tree, archive = tmp_path / "tree", tmp_path / "tests.tar"
    run("git", "clone", "--quiet", repository, tree)
    run("git", "archive", "--output", archive, release, *TESTS, cwd=ROOT)
    # The tests inside Go's packages stay, and also read vectors that the release did not have.
    for directory in set(TESTS) - {"clients/conformance/vectors"}:
        shutil.rmtree(tree / directory)
    run("tar", "-xmf", archive, cwd=tree)
    for patch in sorted((RELEASES / release).glob("*.patch")):
        run("git", "apply", "--unidiff-zero", patch, cwd=tree)
    return tree


def test_package_passes_the_tests_of_a_release(package: Path, release: str, tree: Path) -> None:
    directory = tree / "clients" / package.name
    if package.name == "typescript":
        # Its tests of Kysely, if it has any, import a class that a later Kysely has moved.
        manifest = json.loads(run("git", "show", f"{release}:./package.json", cwd=package))
        if version := manifest["devDependencies"].get("kysely"):
            kysely = f"kysely@{version}"
            run("npm", "install", "--package-lock-only", "-DE", kysely, cwd=directory, **DOWNLOADS)
    conflicts = CONFLICTS.get((release, package.name))
    if conflicts is None:
        run(directory / "check", "test", **DOWNLOADS)
        return
    run(directory / "check", "test", MAVEN_OPTS="-Dmaven.test.failure.ignore=true", **DOWNLOADS)
    reports = (directory / "target/surefire-reports").glob("*.xml")
    cases = [case for file in reports for case in ElementTree.parse(file).iter("testcase")]
    failed = [one for one in cases if {"failure", "error"} & {child.tag for child in one}]
    assert {re.split(r"\W", case.attrib["name"])[0] for case in failed} == conflicts


@pytest.mark.xdist_group("rust")
def test_crate_passes_the_tests_of_a_release(tree: Path) -> None:
    # With a copy of this build and the runner's packages, Cargo reuses the dependencies.
    built, target = Path(variable("OUTBOX_TEST_BINARY")).parent, tree / "target"
    (target / "debug/build").mkdir(parents=True)
    libraries = [at for at in built.glob("build/*") if not re.match("outbox|commitsend", at.name)]
    run("cp", "-a", *libraries, target / "debug/build")
    (target / "servers").symlink_to(built.parent / "servers")
    variables = {"CARGO_TARGET_DIR": str(target), "CARGO_INCREMENTAL": "0"}
    if os.system("pkg-config --exists openssl") == 0:
        variables["OPENSSL_NO_VENDOR"] = "1"
    packages = ["outbox-test-features", "outbox-cli", "commitsend", "outbox-conformance"]
    tests = ["--locked", "--test=client", "--test=vectors", *(f"-p{name}" for name in packages)]
    printed = run("cargo", "test", *tests, cwd=tree, **variables, **DOWNLOADS)
    assert len(re.findall(r"^test result: ok\. [1-9]", printed, re.MULTILINE)) == 2
    shutil.rmtree(target)
