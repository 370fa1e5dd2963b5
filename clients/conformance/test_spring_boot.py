"""The Java package in an application on Spring Boot, and with Flyway and Liquibase."""

import contextlib
import re
import shutil
from urllib.parse import urlsplit

import pytest

from brokers import Kafka
from database import Database
from pages import blocks, missing_from
from support import CLIENTS, DOWNLOADS, ROOT, build, check, outbox, run, variable

pytestmark = pytest.mark.xdist_group("java")

JAVA = CLIENTS / "java"
JVM = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"
FLYWAY_POSTGRES = "org.flywaydb:flyway-database-postgresql"
BOOT_4 = [
    FLYWAY_POSTGRES,
    "org.springframework.boot:spring-boot-starter-flyway",
    "org.springframework.boot:spring-boot-data-jpa-test",
    "org.springframework.boot:spring-boot-webmvc-test",
]
# The dependencies that each version needs beside those of the application's pom.xml.
VERSIONS = {"3.0.13": [], "3.5.16": [FLYWAY_POSTGRES], "4.0.10": BOOT_4, "4.2.1": BOOT_4}
MOVED_IN_BOOT_4 = {
    "boot.test.autoconfigure.orm.jpa": "boot.data.jpa.test.autoconfigure",
    "boot.test.autoconfigure.web.servlet": "boot.webmvc.test.autoconfigure",
    "boot.actuate.health": "boot.health.contributor",
}


def maven(*arguments, cwd, **variables):
    run("mvn", "-B", "-q", *arguments, cwd=cwd, JDK_JAVA_OPTIONS=JVM, **variables, **DOWNLOADS)


def replace(file, replacements):
    text = file.read_text()
    for old, new in replacements.items():
        text = text.replace(old, new)
    file.write_text(text)


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    build(JAVA)
    goal = "org.apache.maven.plugins:maven-install-plugin:3.2.0:install-file"
    maven(goal, f"-Dfile={JAVA}/target/commitsend.jar", cwd=tmp_path_factory.mktemp("install"))


@pytest.fixture(params=VERSIONS)
def shop(request, installed, tmp_path):
    """The application on one version of Boot, with the manual's line that turns the fake on."""
    version, shop = request.param, shutil.copytree(JAVA / "conformance/boot", tmp_path / "shop")
    dependency = "<dependency><groupId>{}</groupId><artifactId>{}</artifactId></dependency>"
    added = "".join(dependency.format(*name.split(":")) for name in VERSIONS[version])
    replace(shop / "pom.xml", {"3.0.13": version, "</dependencies>": added + "</dependencies>"})
    if version.startswith("4"):
        for source in shop.rglob("*.java"):
            replace(source, MOVED_IN_BOOT_4)
    factories = shop / "src/test/resources/META-INF/spring.factories"
    factories.parent.mkdir(parents=True)
    manual = (ROOT / "docs/clients/java.md").read_text()
    factories.write_text(re.search(r".*ContextCustomizerFactory=.*", manual)[0])
    return shop


def test_application_passes_its_tests(shop, spawn, tmp_path):
    with contextlib.ExitStack() as stack:
        database = Database()
        stack.callback(database.drop)
        kafka = stack.enter_context(contextlib.closing(Kafka()))
        variables = {"DATABASE_URL": database.url, "BROKER_URL": kafka.url}
        outbox("init", "--store", database.url, "--broker", kafka.url, cwd=tmp_path)
        binary = variable("OUTBOX_TEST_BINARY")
        spawn(binary, "relay", OUTBOX_RELAY_LISTEN="127.0.0.1:0", **variables)
        server = urlsplit(database.url)
        login = f"user={server.username}&password={server.password or ''}"
        jdbc_url = f"jdbc:postgresql://{server.hostname}:{server.port}{server.path}?{login}"
        maven("test", cwd=shop, JDBC_URL=jdbc_url, TOPIC=kafka.source, **variables)
        assert database.count("inbox") == 1


def test_code_in_the_manual_is_compiled():
    sources = [JAVA / "conformance/Manual.java", *ROOT.glob("examples/spring-boot/src/**/*.java")]
    assert missing_from(blocks("docs/clients/java.md", "java"), *sources) == []


def test_flyway_and_liquibase_follow_the_manual():
    check(JAVA, "long")
