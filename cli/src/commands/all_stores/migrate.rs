//! `outbox migrate` on all stores.

use std::collections::BTreeMap;
use std::time::Duration;

use outbox_operations::verdict::Check;

use super::report::{Judged, Report, paragraphs, stores};
use super::sweep::Sweep;
use crate::args::Migrate;
use crate::commands::migrate::{Migrated, migrate};
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::Output;
use crate::store::{IfMissing, backend};

const TIMEOUT: Duration = Duration::from_secs(600);
const STORES_AT_ONCE: usize = 32;

impl Judged for Migrated {
    fn problems(&self) -> Vec<Check> {
        let undone = self.undone.iter().cloned().map(|mut finding| {
            finding.severity = outbox_core::Severity::Warning;
            finding.text.insert_str(0, "not done: ");
            finding.into()
        });
        undone.collect()
    }
}

pub async fn run(args: &Migrate, settings: &Settings, output: Output) -> Result<Exit, Problem> {
    // The first deployment migrates before it has a tenant.
    let listing = crate::stores::list(settings).await.allow_empty();
    let sweep = Sweep {
        settings,
        output,
        label: "migrated",
        at_once: STORES_AT_ONCE,
        timeout: args.all_stores.store_timeout.unwrap_or(TIMEOUT),
        missing: IfMissing::Create,
    };
    let done = sweep.run(&listing.stores, async |one, _| {
        // The flag concerns only PostgreSQL, and must not fail the other stores.
        let has_owner = backend(&one.store)?.has_schemas();
        migrate(args.trust_owner.as_deref().filter(|_| has_owner), one).await
    });
    let report = Report::new(&listing, done.await);
    output.emit(&report, |report| {
        let summary = versions(report) + &report.summary();
        paragraphs(&[report.problems().concat(), summary])
    })?;
    Ok(report.exit(args.allow_failures))
}

/// Each kind of store has its own version.
fn versions(report: &Report<Migrated>) -> String {
    let mut counts: BTreeMap<u32, usize> = BTreeMap::new();
    for migrated in report.results() {
        *counts.entry(migrated.schema_version).or_default() += 1;
    }
    let line = |(version, count)| format!("schema version {version}: {}\n", stores(count));
    counts.into_iter().map(line).collect()
}
