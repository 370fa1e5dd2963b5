//! `[[reconcile]]`: the same comparison, by a relay on a schedule.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use outbox_core::{Admin, InboxAdmin, Reconciled, ReconciledRun, Store};
use outbox_operations::reconcile;
use outbox_reconcile::Verdict;
use outbox_relay::{Reconciler, Reconciling};
use tokio::sync::watch;

use super::{Compared, Found};
use crate::args;
use crate::config::{ReconcileSettings, Settings};
use crate::exit::{Exit, Problem};
use crate::output::Output;
use crate::time::Moment;

struct Scheduled {
    args: args::Reconcile,
    /// A reload replaces the destinations.
    settings: watch::Receiver<Settings>,
    admin: Arc<dyn Admin>,
    inbox: Option<Arc<dyn InboxAdmin>>,
}

/// Each comparison, with its destination.
pub fn pairs(settings: &Settings) -> impl Iterator<Item = (&ReconcileSettings, &String)> {
    settings.reconciling.iter().flat_map(|of| {
        let wanted = of.destination.as_ref().map(|name| &name.0);
        let names = settings.destinations.iter().map(|d| &d.destination.name);
        let names = names.filter(move |name| wanted.is_none_or(|wanted| wanted == *name));
        names.map(move |name| (of, name))
    })
}

/// Returns the arguments of the comparison that `--scheduled` selects, combined with the flags in
/// `asked`.
pub fn now(asked: &args::Reconcile, settings: &Settings) -> Result<args::Reconcile, Problem> {
    let is_asked = |name: &String| asked.destination.as_ref().is_none_or(|asked| asked == name);
    let wanted: Vec<_> = pairs(settings).filter(|(_, name)| is_asked(name)).collect();
    let refused = |text: String| {
        let text = format!("run the [[reconcile]] comparison: {text}");
        Err(Problem::new(Exit::Config, text))
    };
    match wanted.as_slice() {
        [(of, name)] => Ok(args::Reconcile {
            fail_on_unknown: asked.fail_on_unknown || of.fail_on_unknown,
            full_scan: asked.full_scan || of.full_scan,
            html: asked.html.clone(),
            missing_ids: asked.missing_ids.clone(),
            wait: asked.wait,
            resend: asked.resend,
            undecided: asked.undecided,
            rate: asked.rate,
            consent: asked.consent.clone(),
            ..arguments(of, name)
        }),
        [] => refused(
            "none is configured for this destination. Hint: omit --scheduled, or select the \
             ledgers with flags, such as --since 24h --inbox URL"
                .to_owned(),
        ),
        many if asked.destination.is_none() => {
            let names: BTreeSet<_> = many.iter().map(|(_, name)| name.as_str()).collect();
            let names: Vec<_> = names.into_iter().collect();
            refused(format!(
                "several are configured. Hint: pass -d with one of {}",
                names.join(", ")
            ))
        }
        many => refused(format!(
            "{} are configured for this destination. Hint: select the ledgers with flags",
            many.len()
        )),
    }
}

/// Returns the scheduled comparisons of a relay with these settings.
pub fn scheduled(
    settings: &watch::Receiver<Settings>,
    store: &dyn Store,
    admin: &Arc<dyn Admin>,
) -> Vec<Reconciling> {
    pairs(&settings.borrow())
        .map(|(of, name)| Reconciling {
            destination: name.clone(),
            schedule: of.schedule(),
            reconciler: Arc::new(Scheduled {
                args: arguments(of, name),
                settings: settings.clone(),
                admin: admin.clone(),
                inbox: store.inbox_port(),
            }),
        })
        .collect()
}

/// Converts a `[[reconcile]]` to the equivalent command-line arguments.
fn arguments(of: &ReconcileSettings, destination: &str) -> args::Reconcile {
    args::Reconcile {
        destination: Some(destination.to_owned()),
        scheduled: false,
        topic: of.topic.as_ref().map(|topic| topic.0.clone()),
        since: Moment::Ago(of.since.0),
        until: None,
        // Without an inbox, `consumer` has always selected only the broker.
        broker: of.broker || (of.inbox.is_empty() && !of.consumer.is_empty()),
        inbox: of.inbox.iter().map(|url| url.expose().to_owned()).collect(),
        inbox_schema: of.inbox_schema.clone(),
        consumer: Vec::from_iter(of.consumer.iter().filter(|_| !of.inbox.is_empty()).cloned()),
        start: of.start.iter().map(|start| start.0.clone()).collect(),
        ids: Vec::new(),
        id_column: None,
        time_column: None,
        fail_on_unknown: of.fail_on_unknown,
        late: of.late,
        never_pruned: of.never_pruned,
        full_scan: of.full_scan,
        html: None,
        missing_ids: None,
        wait: None,
        resend: false,
        undecided: false,
        rate: None,
        consent: args::Consent::default(),
    }
}

impl Scheduled {
    /// Returns the totals, and why they do not show that every message has arrived, if that must
    /// raise an alert.
    async fn compare(&self) -> Result<(ReconciledRun, Option<Doubt>), Problem> {
        // That is the normal state of a store that has been idle for its whole retention.
        if reconcile::is_emptied(&*self.admin).await? {
            let mut run = ReconciledRun::default();
            run.found.at = chrono::Utc::now();
            return Ok((run, None));
        }
        // JSON mode hides the progress bar.
        let output = Output { json: true };
        let settings = self.settings.borrow().clone();
        let compared = Compared {
            settings: &settings,
            admin: &*self.admin,
            inbox: self.inbox.clone(),
            shared_ids: None,
        };
        let outcome = compared.compare(&self.args, output).await?;
        let mut run = reconcile::totals(&outcome);
        let found = Found {
            report: &outcome.report,
            unseen: outcome.unseen(),
            strict: self.args.fail_on_unknown,
        };
        if found.strict {
            run.undecided = outcome.missing.undecided() + found.unseen.noted;
        }
        if found.passes() && found.verdict() == Verdict::Unknown {
            let destination = &outcome.report.destination;
            tracing::info!(destination, "reconciled: {}", found.summary(true));
        }
        let doubt = (run.is_well() && !found.passes()).then(|| Doubt {
            text: found.summary(true),
            keeps_last_result: found.unseen.has_dropped_partition,
        });
        Ok((run, doubt))
    }
}

struct Doubt {
    text: String,
    keeps_last_result: bool,
}

#[async_trait]
impl Reconciler for Scheduled {
    async fn reconcile(&self) -> Result<Reconciled, String> {
        Ok(self.run().await?.found)
    }

    async fn run(&self) -> Result<ReconciledRun, String> {
        let (run, doubt) = self.compare().await.map_err(|problem| problem.text)?;
        if !doubt.as_ref().is_some_and(|doubt| doubt.keeps_last_result) {
            let destination = self.args.destination.as_deref().unwrap_or_default();
            let recorded = reconcile::record_run(&*self.admin, destination, &run).await;
            recorded.map_err(|error| error.to_string())?;
        }
        doubt.map_or(Ok(run), |doubt| {
            Err(format!("compare every message: {}", doubt.text))
        })
    }
}
