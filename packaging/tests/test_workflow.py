"""Lints the release workflow, and runs its steps that need no GitHub."""

import hashlib
import tomllib

import yaml

from support import ROOT, attempt, run
from tools import tool

FILE = ROOT / ".github/workflows/release.yml"
WORKFLOW = yaml.safe_load(FILE.read_text())
PACKAGE = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]


def step(job, name, **options):
    [script] = [s["run"] for s in WORKFLOW["jobs"][job]["steps"] if s.get("name") == name]
    return attempt("bash", "-eo", "pipefail", "-c", script, **options)


def write_notes(tag, directory):
    variables = {"GITHUB_REF_TYPE": "tag", "GITHUB_REF_NAME": tag, "RUNNER_TEMP": str(directory)}
    return step("notes", "Check the tag, and write the notes", cwd=ROOT, **variables)


def test_workflow_passes_actionlint_and_uses_our_rust():
    run(tool("actionlint"), "-shellcheck", tool("shellcheck"), FILE)
    assert WORKFLOW["env"]["RUSTUP_TOOLCHAIN"].startswith(PACKAGE["rust-version"] + ".")


def test_notes_are_the_versions_section_of_the_changelog(tmp_path):
    assert write_notes(f"v{PACKAGE['version']}", tmp_path).returncode == 0
    sections = (ROOT / "CHANGELOG.md").read_text().split("\n## ")
    [section] = [s for s in sections if s.split()[0] == PACKAGE["version"]]
    assert (tmp_path / "notes.md").read_text().strip() == section.partition("\n")[2].strip()


def test_tag_of_another_version_is_rejected(tmp_path):
    done = write_notes("v0.0.1", tmp_path)
    assert done.returncode == 1
    assert f"Hint: tag v{PACKAGE['version']}" in done.stderr


def test_release_has_every_jobs_files_and_one_list_of_checksums(tmp_path):
    lines = []
    for name in ["linux", "macos"]:
        directory = tmp_path / f"dist-{name}"
        directory.mkdir()
        (directory / name).write_text(name)
        lines.append(f"{hashlib.sha256(name.encode()).hexdigest()}  {name}\n")
        (directory / "SHA256SUMS").write_text(lines[-1])
    assert step("release", "Merge the artifacts", cwd=tmp_path).returncode == 0
    assets = {file.name: file.read_text() for file in (tmp_path / "assets").iterdir()}
    assert assets == {"linux": "linux", "macos": "macos", "SHA256SUMS": "".join(lines)}
