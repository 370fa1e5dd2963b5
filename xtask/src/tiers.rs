//! Which tests belong to which run: `--quick`, the default, or `--all`.
//!
//! A test that is not named here is part of the default run, and of the quick loop if its suite is.

use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::cargo::Program;

/// Some tests of one test binary.
#[derive(Clone, Copy, Debug)]
pub struct Tests {
    package: &'static str,
    binary: &'static str,
    /// Substring of the tests' names; empty for the whole binary.
    filter: &'static str,
}

const fn tests(package: &'static str, binary: &'static str, filter: &'static str) -> Tests {
    Tests {
        package,
        binary,
        filter,
    }
}

/// Tests that only `--all` runs.
pub const LONG: &[Tests] = &[
    // Other projects' Kafka clients against the bundled broker.
    tests("outbox-cli", "kafka-clients", ""),
    // Clusters that lose a node, and kill and restart of every kind of test server.
    tests("outbox-kafka", "conformance", "a_cluster_loses_its"),
    tests("outbox-nats", "streams", "a_cluster_loses_its"),
    tests("outbox-rabbitmq", "conformance", "that_loses_its_leader"),
    tests("outbox-test-servers", "servers", "_loses_a_node"),
    tests("outbox-test-servers", "servers", "_keeps_its_word"),
    // Recovers the bundled log from every possible end of its WAL.
    tests("outbox-log-broker", "log", "wherever_the_wal_ends"),
    // Upgrades from every intermediate schema version. `upgrading::` covers the released ones.
    tests("outbox-tests", "postgres", "the_printed_script_makes"),
];

/// Tests that the default run repeats on the newest PostgreSQL. `--all` repeats the whole suite.
pub const ON_NEWEST: &[Tests] = &[
    tests("outbox-tests", "postgres", "conformance::"),
    tests("outbox-tests", "postgres", "enqueue::"),
    tests("outbox-tests", "postgres", "statements::"),
    tests("outbox-tests", "postgres", "schema_files_equal"),
];

/// Tests of the quick loop's suites that it leaves to the default run.
pub const NOT_QUICK: &[Tests] = &[
    // Needs PgBouncer.
    tests("outbox-tests", "postgres", "pooler::"),
    // These start servers of their own, then copy, kill or promote them.
    tests("outbox-tests", "postgres", "copies::"),
    tests("outbox-tests", "postgres", "doctor_server::"),
    tests("outbox-tests", "postgres", "dump::"),
    tests("outbox-tests", "postgres", "incarnation::"),
    tests("outbox-tests", "postgres", "servers::"),
    tests("outbox-tests", "postgres", "upgrading::load::"),
    tests("outbox-tests", "postgres", "upgraded_schema_of_"),
    // These take ten seconds or more each.
    tests("outbox-tests", "postgres", "an_idle_minute"),
    tests("outbox-tests", "postgres", "no_insert_fails_or_waits"),
    tests("outbox-tests", "postgres", "the_printed_script_makes"),
    tests("outbox-tests", "postgres", "whatever_the_traffic"),
];

/// What the quick loop builds. Without the default features of `outbox-tests`, no broker client
/// with a C++ build is among the dependencies.
pub const QUICK_BUILD: &str = "test --no-run --no-default-features \
    -p outbox-core -p outbox-migrations -p outbox-postgres -p outbox-sqlite -p outbox-relay \
    -p outbox-operations -p outbox-tests --lib --test store --test postgres --test relay";

/// The filters of `table` that apply to `program`.
fn filters(table: &[Tests], program: &Program) -> Vec<&'static str> {
    let applies = |tests: &&Tests| tests.package == program.package && tests.binary == program.name;
    table.iter().filter(applies).map(|t| t.filter).collect()
}

/// Arguments that run all tests of `program` except those in `table`; `None` if none remain.
pub fn except(table: &[Tests], program: &Program) -> Option<Vec<&'static str>> {
    let filters = filters(table, program);
    let skips = filters.iter().flat_map(|filter| ["--skip", filter]);
    (!filters.contains(&"")).then(|| skips.collect())
}

/// Arguments that run only the tests of `program` that are in `table`; `None` if there are none.
pub fn only(table: &[Tests], program: &Program) -> Option<Vec<&'static str>> {
    Some(filters(table, program)).filter(|filters| !filters.is_empty())
}

/// Returns how many tests `table` names.
///
/// # Errors
/// When an entry matches no test, because the test was renamed or moved.
pub fn count(table: &[Tests], programs: &[&Program]) -> Result<usize> {
    let mut count = 0;
    for entry in table {
        let program = programs.iter().find(|one| only(&[*entry], one).is_some());
        let matched = program.map_or(Ok(0), |program| listed(program, entry.filter))?;
        ensure!(
            matched > 0,
            "no test matches {entry:?}. Hint: update the entry in {}",
            file!()
        );
        count += matched;
    }
    Ok(count)
}

fn listed(program: &Program, filter: &str) -> Result<usize> {
    let mut list = Command::new(&program.file);
    let output = list.args(["--list", filter]).output();
    let output = output.with_context(|| format!("failed to list the tests of {}", program.name))?;
    let names = String::from_utf8_lossy(&output.stdout);
    Ok(names.lines().filter(|l| l.ends_with(": test")).count())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &[Tests] = &[
        tests("a", "whole", ""),
        tests("a", "part", "slow::"),
        tests("a", "part", "cluster"),
    ];

    fn program(package: &str, name: &str) -> Program {
        Program {
            package: package.to_owned(),
            name: name.to_owned(),
            is_test: true,
            folder: ".".into(),
            file: name.into(),
        }
    }

    #[test]
    fn every_test_belongs_to_exactly_one_side_of_a_table() {
        let sides = |program: Program| (except(TABLE, &program), only(TABLE, &program));
        assert_eq!(sides(program("a", "whole")), (None, Some(vec![""])));
        assert_eq!(sides(program("b", "whole")), (Some(vec![]), None));
        assert_eq!(
            sides(program("a", "part")),
            (
                Some(vec!["--skip", "slow::", "--skip", "cluster"]),
                Some(vec!["slow::", "cluster"])
            )
        );
    }

    #[test]
    fn entry_for_a_missing_binary_is_an_error() {
        let error = count(TABLE, &[]).expect_err("nothing was built");
        assert!(error.to_string().contains("no test matches"), "{error}");
    }
}
