"""Builds the Debian package, and installs it with dpkg into a temporary root directory."""

import re
import shutil
import signal
import stat

import pytest

from support import ENVIRONMENT, PACKAGING, Process, attempt, binary, free_address, run
from tools import installed

UNITS = ["outbox-relay.service", "outbox-broker.service"]
# These two would control the services of the developer's machine, so the tests only record them.
RECORDED = ["systemctl", "deb-systemd-invoke"]


@pytest.fixture(scope="module")
def packages(tmp_path_factory):
    """The packages of two commits, the older one first."""
    installed("dpkg-shlibdeps", "dpkg-dev, on Debian or Ubuntu")
    directory = tmp_path_factory.mktemp("packages")
    run(installed("strip", "binutils"), "-o", directory / "outbox", binary())
    (directory / "licenses").write_text("The licenses of the libraries.\n")
    command = [PACKAGING / "debian/build", directory / "outbox", directory / "licenses", directory]
    names = [
        run(*command, SOURCE_DATE_EPOCH=time, DPKG_DEB_COMPRESSOR_TYPE="none").strip()
        for time in ["1700000000", "1700000001"]
    ]
    yield [directory / name for name in names]
    shutil.rmtree(directory)


class Machine:
    """A root directory whose package database has only this machine's copy of the dependencies."""

    def __init__(self, directory, package):
        self.root, self.programs = directory / "root", directory / "programs"
        self.calls_file = directory / "calls"
        for path in ["var/lib/dpkg/info", "var/lib/dpkg/updates", "run/systemd/system"]:
            (self.root / path).mkdir(parents=True)
        installed("ps", "procps, which the package depends on")
        depends = run("dpkg-deb", "--field", package, "Depends")
        names = [dependency.split()[0] for dependency in depends.split(",")]
        architecture = run("dpkg", "--print-architecture").strip()
        status = run("dpkg-query", "--status", *[f"{name}:{architecture}" for name in names])
        (self.root / "var/lib/dpkg/status").write_text(status)
        self.programs.mkdir()
        for name in RECORDED:
            program = self.programs / name
            program.write_text(f'#!/bin/sh\necho {name} "$@" >> "{self.calls_file}"\n')
            program.chmod(0o755)

    def dpkg(self, *arguments):
        """Returns the output, and the calls that the package's scripts made to control services."""
        self.calls_file.write_text("")
        options = [f"--root={self.root}", f"--log={self.root}/dpkg.log", "--force-not-root"]
        path = f"{self.programs}:{ENVIRONMENT['PATH']}:/usr/sbin:/sbin"
        output = run("dpkg", *options, "--force-script-chrootless", *arguments, PATH=path)
        return output, self.calls_file.read_text().splitlines()

    def systemctl(self, *arguments):
        return attempt(installed("systemctl", "systemd"), f"--root={self.root}", *arguments)

    def unit(self, name):
        return (self.root / "usr/lib/systemd/system" / name).read_text()

    def start(self, name):
        """Runs a unit's command with its variables and working directory, as systemd would."""
        unit = dict(re.findall(r"^(\w+)=(.*)", self.unit(name), re.MULTILINE))
        variable, path = unit["Environment"].split("=")
        secrets = (self.root / unit["EnvironmentFile"].removeprefix("-/")).read_text()
        variables = {variable: f"{self.root}{path}"}
        variables |= dict(re.findall(r"^(\w+)=(.*)", secrets, re.MULTILINE))
        directory = self.root / "var/lib" / unit["StateDirectory"]
        assert str(directory) == f"{self.root}{unit['WorkingDirectory']}"
        directory.mkdir(exist_ok=True)
        program, *arguments = unit["ExecStart"].split()
        return Process([f"{self.root}{program}", *arguments], directory, variables)

    def files(self):
        found = [path for path in self.root.rglob("*") if path.is_symlink() or path.is_file()]
        names = [str(path.relative_to(self.root)) for path in found]
        return {name for name in names if not name.startswith(("var/lib/dpkg/", "dpkg.log"))}


@pytest.fixture
def machine(packages, tmp_path):
    machine = Machine(tmp_path, packages[0])
    yield machine
    shutil.rmtree(machine.root)


def test_later_commit_is_an_upgrade(packages):
    old, new = (run("dpkg-deb", "--field", package, "Version").strip() for package in packages)
    assert old == run(binary(), "--version").split()[1] + "+20231114221320"
    run("dpkg", "--compare-versions", old, "lt", new)


def test_package_has_its_dependencies_and_files(packages):
    depends = run("dpkg-deb", "--field", packages[0], "Depends")
    assert "libc6 (>= " in depends and "procps" in depends
    entries = [line.split() for line in run("dpkg-deb", "--contents", packages[0]).splitlines()]
    assert {entry[1] for entry in entries} == {"root/root"}
    assert {entry[-1]: entry[0] for entry in entries if not entry[0].startswith("d")} == {
        "./usr/bin/outbox": "-rwxr-xr-x",
        "./etc/outbox/outbox.toml": "-rw-r--r--",
        "./usr/lib/systemd/system/outbox-broker.service": "-rw-r--r--",
        "./usr/lib/systemd/system/outbox-relay.service": "-rw-r--r--",
        "./usr/share/bash-completion/completions/outbox": "-rw-r--r--",
        "./usr/share/doc/outbox/LICENSES-OF-OTHERS.txt.gz": "-rw-r--r--",
        "./usr/share/doc/outbox/copyright": "-rw-r--r--",
        "./usr/share/fish/vendor_completions.d/outbox.fish": "-rw-r--r--",
        "./usr/share/outbox/grafana-dashboard.json": "-rw-r--r--",
        "./usr/share/outbox/prometheus-alerts.yaml": "-rw-r--r--",
        "./usr/share/zsh/vendor-completions/_outbox": "-rw-r--r--",
    }


def test_systemd_accepts_the_units_and_rates_their_sandbox(packages, machine, tmp_path):
    analyze = installed("systemd-analyze", "systemd")
    machine.dpkg("--install", packages[0])
    for name in UNITS:
        # systemd checks that the command exists, so the copy names the installed file.
        copy = tmp_path / name
        copy.write_text(machine.unit(name).replace("ExecStart=", f"ExecStart={machine.root}"))
        done = attempt(analyze, "verify", "--man=no", copy)
        assert done.returncode == 0 and name not in done.stderr, done.stderr
        # An exposure of at most 2.0 out of 10.
        run(analyze, "security", "--offline=true", "--threshold=20", copy)


def test_package_is_installed_run_upgraded_removed_and_purged(packages, machine, db):
    output, calls = machine.dpkg("--install", packages[0])
    assert "systemctl enable --now outbox-relay" in output
    assert calls == ["systemctl --system daemon-reload"]
    assert machine.systemctl("is-enabled", *UNITS).stdout.split() == ["disabled", "disabled"]
    secrets, config = (
        machine.root / "etc/outbox" / name for name in ["secrets.env", "outbox.toml"]
    )
    assert stat.S_IMODE(secrets.stat().st_mode) == 0o600

    metrics, kafka, broker_http = free_address(), free_address(), free_address()
    settings = f"DATABASE_URL={db.url()}\nBROKER_URL=log://{kafka}\n"
    secrets.write_text(settings)
    edited = config.read_text().replace("127.0.0.1:9187", metrics)
    edited += f'[broker]\nlisten = "{kafka}"\nhttp_listen = "{broker_http}"\n'
    config.write_text(edited)
    assert machine.systemctl("enable", *UNITS).returncode == 0
    migrate = [machine.root / "usr/bin/outbox", "migrate", "--store", db.url()]
    enqueue = "select outbox.enqueue('orders.placed', '{}'::jsonb)"
    run(*migrate, cwd=machine.root)

    with machine.start("outbox-broker.service") as broker:
        broker.until_served(broker_http, "/readyz")
        with machine.start("outbox-relay.service") as relay:
            db.execute(enqueue)
            relay.until_sent(metrics, 1)
            relay.child.send_signal(signal.SIGHUP)
            relay.until(lambda: "reloaded" in relay.output(), "the reload")

            output, calls = machine.dpkg("--install", packages[1])
            assert "no service was restarted" in output
            assert calls == ["systemctl --system daemon-reload"]
            assert (secrets.read_text(), config.read_text()) == (settings, edited)
            assert machine.systemctl("is-enabled", *UNITS).stdout.split() == ["enabled", "enabled"]
            db.execute(enqueue)
            relay.until_sent(metrics, 2)
            run(*migrate, cwd=machine.root)
            relay.stop()
        with machine.start("outbox-relay.service") as relay:
            db.execute(enqueue)
            relay.until_sent(metrics, 1)
            relay.stop()
        broker.stop()

    _, calls = machine.dpkg("--remove", "outbox")
    assert calls == [
        f"deb-systemd-invoke stop {' '.join(UNITS)}",
        "systemctl --system daemon-reload",
    ]
    assert not any(name.startswith("usr/") for name in machine.files())
    assert (secrets.read_text(), config.read_text()) == (settings, edited)

    data = {name for name in machine.files() if name.startswith("var/lib/outbox")}
    assert any("outbox-broker/outbox-data/log/" in name for name in data)
    machine.dpkg("--purge", "outbox")
    assert machine.files() == data
