//! The project's own tasks.
//!
//! - `cargo xtask test [SUITE… | --ci | --all | --changed]`: the suites of `tests/suites.toml`;
//! - `cargo xtask lint`: rustfmt and clippy;
//! - `cargo xtask test librdkafka [--listed] [NUMBER]…`: librdkafka's own tests;
//! - `cargo xtask test [SUITE] --postgres-major N`: the store's suites, or one, on that PostgreSQL;
//! - `cargo xtask bench NAME [--json]`: one benchmark, in release mode;
//! - `cargo xtask chaos`: writers, faults, and a ledger that judges the programs from outside;
//! - `cargo xtask simulate`: seeded runs of the relay in virtual time, judged by an oracle;
//! - `cargo xtask dba [--seeds A..B]`: random DBA operations under load, judged by a ledger;
//! - `cargo xtask siege`: hostile clients against the broker, beside honest ones;
//! - `cargo xtask services up NAME…`: real servers to try the relay against, until Ctrl-C;
//! - `cargo xtask fuzz [TARGET] [--seconds N]`: hostile bytes, for a while;
//! - `cargo xtask api`: compares the public Rust API with every release;
//! - `cargo xtask schema`: derives the unreleased migration from `migrations/schema`;
//! - `cargo xtask release add [COMMIT]`: records a release's data and interfaces for the tests;
//! - `cargo xtask release url URL`, `crates` and `go`: what a repository and the registries need;
//! - `cargo xtask dist [ARTIFACT]…`: the binary and the packages, as users install them.

mod api;
mod bench;
mod cargo;
mod chaos;
mod chart;
mod clients;
mod dist;
mod failures;
mod fuzz;
mod git;
#[cfg(test)]
mod layers;
mod librdkafka;
mod lint;
mod processes;
mod publish;
mod record;
mod release;
mod runner;
mod schema;
mod services;
mod setup;
mod siege;
mod simulate;
mod suites;
mod test;
mod totals;

use std::process::ExitCode;

const USAGE: &str = "\
usage: cargo xtask test                  the core: the binary, PostgreSQL, SQLite, relay, consumer
       cargo xtask test NAME... [-k TEXT] [--postgres-major N]
                                         suites, packages or test executables; -k selects tests by
                                         name, and other arguments go to pytest
       cargo xtask test --ci             what CI runs after the core for this commit
       cargo xtask test --changed [COMMIT]
                                         the core, and the suites whose files differ from COMMIT;
                                         the default is HEAD
       cargo xtask test --all [NAME]...  every suite, or each named one, that has not yet passed on
                                         the present code; tests/passed.txt is the record
       cargo xtask test [...] --list     print the suites instead of running them
       cargo xtask lint                  rustfmt and clippy
       cargo xtask test incidents [--seeds A..B] [--stores NAME,...]
                                         seeded incidents: what the product reports, against a ledger
       cargo xtask test librdkafka       librdkafka's own tests against the broker
       cargo xtask chaos [--all | --scenario NAME | --messages N --seconds S --seed X] [--json]
                                         try to break every promise, from outside; --help says more
       cargo xtask chaos --store mysql|mariadb [--messages N --seconds S --direct-percent P]
                                         the random run on that server, with a failover
       cargo xtask chaos --stores N      many databases, added, dropped and broken, on three relays
       cargo xtask chaos --pairs [--seeds A..B] [--binary FILE]
                                         every pair of stores, modes and features, up to the
                                         consumer's effect; arguments go to pytest
       cargo xtask simulate [--seeds N | --seconds S] [--seed X]
                                         seeded runs of the relay in virtual time, from seed X on;
                                         --seed alone replays one run and prints its trace
       cargo xtask dba [--seeds A..B]    random DBA operations under load, on PostgreSQL, MySQL,
                                         MariaDB and SQLite; seeds 0..200 by default
       cargo xtask siege [--seconds N] [--seed X] [--attacker NAME,...] [--json]
                                         hostile clients against the broker for 10 minutes, beside
                                         honest ones who must not notice; --help says more
       cargo xtask services list | up NAME...
                                         real servers to try the relay against, until Ctrl-C
       cargo xtask fuzz [TARGET] [--seconds N]
                                         hostile bytes for each fuzz target, 60 s unless told
       cargo xtask bench NAME [--json]   adapters, anti_join, backlog or failing-keys
       cargo xtask bench debezium [ROW]... [--loopback] [--ours] [--binary FILE] [--runs N]
                                         beside Debezium: drain, exactly-once, latency, rare, write;
                                         --pooled, --baseline FILE and --loop add a side
       cargo xtask bench mysql [ROW]...  on MySQL: drain, enqueue
       cargo xtask bench stores [ROW]... [--stores N]
                                         many databases on one relay
       cargo xtask bench clients [LANGUAGE]... [--runs N]
       cargo xtask bench handlers [ROW]... [--ours] [--smoke] [--runs N]
                                         beside pg-boss and River: drain, batch, latency, quiet,
                                         transaction, calls, memory
       cargo xtask bench chart           draw docs/benchmarks.svg from docs/benchmarks.md
       cargo xtask api                   check the docs, and compare the Rust API with every release
       cargo xtask reference             write the generated pages in docs/reference
       cargo xtask schema                derive the unreleased migration from migrations/schema
       cargo xtask release add [COMMIT] [--binary FILE] [--into DIRECTORY]
                                         record a release's data and interfaces in tests/releases
       cargo xtask release url URL       write the repository's URL wherever it belongs
       cargo xtask release crates DIRECTORY
                                         a copy of the crates, with their names for a registry
       cargo xtask release go DIRECTORY  a copy of the Go module, with a path that `go get` finds
       cargo xtask dist [ARTIFACT]... [--binary FILE] [--into DIRECTORY]
                                         what users install, in target/archive: archive, deb,
                                         cli-wheel, wheel, npm, jar, crates and script";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    if matches!(words[..], ["test" | "dba", ..] | ["chaos", "--pairs", ..]) {
        match processes::supervise_self() {
            Ok(None) => {}
            Ok(Some(code)) => return ExitCode::from(code),
            Err(error) => return failure(&error),
        }
    }
    let ended = match words[..] {
        ["test", "librdkafka", ref rest @ ..] => librdkafka::run(rest),
        ["test", ref rest @ ..] => test::run(rest),
        ["lint"] => lint::run(),
        ["chaos", "--pairs", ref rest @ ..] => test::run(&[&["pairs"], rest].concat()),
        ["chaos", ref rest @ ..] => chaos::run(rest),
        ["simulate", ref rest @ ..] => match simulate::settings(rest) {
            Some(settings) => simulate::run(&settings),
            None => return usage(),
        },
        ["dba"] => test::dba("0..200"),
        ["dba", "--seeds", seeds] => test::dba(seeds),
        ["siege", ref rest @ ..] => siege::run(rest),
        ["services", "list"] => services::list(),
        ["services", "up", ref names @ ..] if !names.is_empty() => services::up(names),
        ["fuzz", ref rest @ ..] => match fuzz_arguments(rest) {
            Some((target, seconds)) => fuzz_only(target, seconds),
            None => return usage(),
        },
        ["api"] => api::check(),
        ["reference"] => test::write_reference(),
        ["schema"] => schema::run(),
        ["release", "add", ref rest @ ..] => release::add(rest),
        ["release", "url", url] => publish::url::run(url),
        ["release", "crates", directory] => publish::crates::run(directory),
        ["release", "go", directory] => publish::go::run(directory),
        ["dist", ref rest @ ..] => dist::run(rest),
        ["bench", "chart"] => chart::run(),
        ["bench", "clients", ref rest @ ..] => clients::bench(rest),
        ["bench", name, ref rest @ ..] if !name.starts_with('-') => bench::run(name, rest),
        _ => return usage(),
    };
    match ended {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => failure(&error),
    }
}

fn failure(error: &anyhow::Error) -> ExitCode {
    eprintln!("xtask: {error:#}");
    ExitCode::FAILURE
}

fn usage() -> ExitCode {
    eprintln!("{USAGE}");
    ExitCode::from(2)
}

/// The target, if one is named, and the seconds for each.
fn fuzz_arguments<'a>(words: &[&'a str]) -> Option<(Option<&'a str>, u32)> {
    let (target, rest) = match words {
        [name, rest @ ..] if !name.starts_with('-') => (Some(*name), rest),
        rest => (None, rest),
    };
    match rest {
        [] => Some((target, fuzz::SECONDS)),
        ["--seconds", seconds] => Some((target, seconds.parse().ok()?)),
        _ => None,
    }
}

fn fuzz_only(target: Option<&str>, seconds: u32) -> anyhow::Result<bool> {
    let totals = fuzz::run(target, seconds)?;
    let passed = totals.is_some_and(|totals| totals.failed == 0);
    test::report(totals.unwrap_or_default(), passed)
}
