"""The Helm values and configurations that releases documented work with the current code."""

import re
import shutil
from pathlib import Path

import kubernetes_validate
import pytest

from chart import ALTERNATIVES, CHART, documented_values, render
from support import ROOT, attempt, binary, run

RECORDED = re.findall(r"^# release (\w+)", (ROOT / "tests/releases/api.txt").read_text(), re.M)
FIRST_WITH_CHART = RECORDED.index("52694c99")
SECRET = "whsec_" + "c2VjcmV0" * 6
DATABASE = "postgres://relay@127.0.0.1:1/shop"
# The variables of the examples that hold something other than a secret.
ADDRESSES = {
    "BILLING_DATABASE_URL": DATABASE,
    "BILLING_URL": DATABASE,
    "BROKER": "nats://127.0.0.1:1",
    "BROKER_URL": "kafka://127.0.0.1:1",
    "DATABASE_URL": DATABASE,
    "MAIL_DATABASE_URL": DATABASE,
    "NATS_URL": "nats://127.0.0.1:1",
    "ORDERS_BROKER": "log://127.0.0.1:1",
    "RABBITMQ_URL": "amqp://127.0.0.1:1",
    "REDIS_URL": "redis://127.0.0.1:1",
    "WAREHOUSE_URL": DATABASE,
}
DESTINATION = '[[destination]]\nname = "d"\ntopics = ["*"]\n'
# What the manual leaves out before an example that starts like this.
CONTEXTS = {
    "broker ": DESTINATION,
    "options ": f'{DESTINATION}broker = "kafka://127.0.0.1:1"\n',
    "[[broker.allow]]": f'[[broker.user]]\nname = "admin"\npassword = "{SECRET}"\n',
}
DIRECTORIES = "/etc/outbox|/run/secrets|/run/credentials/outbox-broker.service"


@pytest.fixture(scope="module", params=RECORDED[FIRST_WITH_CHART:])
def release(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with a release's manual and packaging."""
    directory = tmp_path_factory.mktemp(request.param)
    archive = directory / "release.tar"
    run("git", "archive", "-o", archive, request.param, "README.md", "docs", "packaging", cwd=ROOT)
    run("tar", "-xf", archive, cwd=directory)
    return directory


@pytest.mark.parametrize("reuse_values", [False, True])
def test_helm_values_upgrade_every_object(
    release: Path, reuse_values: bool, tmp_path: Path
) -> None:
    released, chart = release / CHART.relative_to(ROOT), shutil.copytree(CHART, tmp_path / "chart")
    if reuse_values:  # `helm upgrade --reuse-values` keeps the installed chart's defaults.
        shutil.copy(released / "values.yaml", chart)
    manual = (release / "docs/operations/kubernetes.md").read_text()
    sections = [None, *(title for title in ALTERNATIVES if f"\n## {title}\n" in manual)]
    for values in [{}, *(documented_values(section, release) for section in sections)]:
        upgraded = render(values, chart=chart)
        for name, before in render(values, chart=released).items():
            after = upgraded[name]
            # Kubernetes rejects a change of a workload's selector.
            assert after.get("spec", {}).get("selector") == before.get("spec", {}).get("selector")
            if not after["apiVersion"].startswith("monitoring.coreos.com/"):
                kubernetes_validate.validate(after, "1.37", strict=True)


@pytest.fixture(scope="module")
def secrets(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with the files that the examples name."""
    directory = tmp_path_factory.mktemp("secrets")
    request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=test -keyout broker.key -out broker.pem"
    run("openssl", *request.split(), cwd=directory)
    for name in ["ca.pem", "clients.pem"]:
        shutil.copy(directory / "broker.pem", directory / name)
    shutil.copy(directory / "broker.key", directory / "key")
    for user in ["admin", "shop"]:
        (directory / user).write_text(SECRET)
    (directory / "alert-url").write_text("https://127.0.0.1:1/")
    key = "A" * 43 + "="
    (directory / "mail.scram").write_text(f"SCRAM-SHA-256$4096:{key}${key}:{key}")
    add_user = ["ui", "user", "add", "oncall", "--role", "viewer"]
    run(binary(), *add_user, cwd=directory, OUTBOX_UI_USERS_FILE="users.toml")
    return directory


def configurations(release: Path) -> list[str]:
    pages = "".join(page.read_text() for page in sorted(release.rglob("*.md")))
    examples = re.findall(r"```toml\n(.*?)```", pages, re.DOTALL)
    assert examples
    return [*map(completed, examples), (release / "packaging/outbox.toml").read_text()]


def completed(example: str) -> str:
    context = [text for start, text in CONTEXTS.items() if example.startswith(start)]
    # The default store is SQLite, which has no consumer queue.
    if '"inbox:' in example and "[store" not in example:
        context.insert(0, f'[store]\nurl = "{DATABASE}"\n')
    return "".join([*context, example])


def test_configurations_are_accepted(release: Path, secrets: Path) -> None:
    """Without `--connect`, the command opens no connection."""
    rejected = []
    for text in configurations(release):
        (secrets / "outbox.toml").write_text(re.sub(DIRECTORIES, ".", text))
        names = re.findall(r'env = "(\w+)"', text)
        variables = {name: ADDRESSES.get(name, SECRET) for name in names}
        done = attempt(binary(), "config", "check", cwd=secrets, **variables)
        if done.returncode:
            rejected.append(f"{text}{done.stderr}")
    assert not rejected, "\n".join(rejected)
