"""What the Go module's own tests cannot check: other programs, and other library versions."""

import os
import shutil
from pathlib import Path

import pytest

from pages import blocks, missing_from
from support import CLIENTS, DOWNLOADS, build, run

pytestmark = pytest.mark.xdist_group("go")

MODULE = CLIENTS / "go"
GO = {"GOTOOLCHAIN": "local", "GOWORK": "off"} | DOWNLOADS
# go.mod has the oldest versions.
NEWEST = [
    "github.com/go-sql-driver/mysql@v1.11.0",
    "github.com/jackc/pgx/v5@v5.14.1",
    "github.com/lib/pq@v1.12.3",
    "github.com/rabbitmq/amqp091-go@v1.17.0",
    "github.com/shopspring/decimal@v1.6.0",
    "github.com/twmb/franz-go@v1.22.6",
    "go.opentelemetry.io/otel/sdk/metric@v1.48.0",
    "gorm.io/driver/mysql@v1.6.1",
    "gorm.io/driver/postgres@v1.6.3",
    "gorm.io/gorm@v1.31.2",
]


def test_program_that_does_not_migrate_contains_no_script() -> None:
    build(MODULE)
    driver = (MODULE / "build/driver").read_bytes()
    for script in ("postgres.sql", "mysql.sql"):
        assert (MODULE / "internal/schema" / script).read_bytes()[:200] not in driver


def test_code_in_the_manual_compiles() -> None:
    """test_goose.py runs the block that is a whole package."""
    shown = [one for one in blocks("docs/clients/go.md", "go") if not one.startswith("package")]
    assert missing_from(shown, MODULE / "conformance/testdata/manual/manual_test.go") == []
    run("go", "vet", "./conformance/testdata/manual", cwd=MODULE, **GO)


def test_fake_does_not_start_outside_a_test() -> None:
    with pytest.raises(AssertionError, match="runs only under go test"):
        run("go", "run", "-buildvcs=false", "./conformance/testdata/fake", cwd=MODULE, **GO)


def test_own_tests_pass_with_the_newest_libraries(tmp_path: Path) -> None:
    for name in ("go.mod", "go.sum"):
        shutil.copy(MODULE / name, tmp_path)
    flags = f"{os.environ.get('GOFLAGS', '')} -mod=mod -modfile={tmp_path / 'go.mod'}"
    run("go", "get", *NEWEST, cwd=MODULE, GOFLAGS=flags, **GO)
    assert "ok  \tcommitsend/internal/tests" in run(MODULE / "check", "test", GOFLAGS=flags, **GO)
