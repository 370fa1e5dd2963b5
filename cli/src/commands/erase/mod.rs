//! `outbox erase`: removes a subject's data from the store and from consumers' inboxes.

pub(super) mod inboxes;
pub(super) mod report;
pub(super) mod request;
pub(super) mod topics;

use outbox_operations::erase;

use super::{admin, ask};
use crate::args;
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::Output;
use crate::redact::redact_url;
use crate::store::InboxAddress;
use report::Shown;
use request::Request;

/// Runs the command on one store.
pub async fn run(args: &args::Erase, settings: &Settings, output: Output) -> Result<Exit, Problem> {
    let is_tenant = is_one_of_several(settings);
    if is_tenant && args.all_stores {
        let text =
            "erase: --store selects one store, and --all-stores every one. Hint: leave one out";
        return Err(Problem::new(Exit::Usage, text));
    }
    let request = Request::read(args)?;
    let subjects = request.for_store(args, settings);
    let mut plan = erase::plan(subjects.clone())?;
    let args::Consent { yes, dry_run } = args.consent;
    if !yes && !dry_run {
        ask::require_terminal("erase", output)?;
    }
    let admin = admin(settings).await?;
    for url in inboxes::named(args) {
        let schema = args.inbox_schema.as_ref();
        let address = InboxAddress::of_store(url, schema, settings)?;
        let inbox = address.open().await?;
        let name = redact_url(address.into_settings().url.expose());
        plan = match is_tenant && !InboxAddress::is_per_store(url, schema) {
            true => plan.with_shared_inbox(name, inbox),
            false => plan.with_inbox(name, inbox),
        };
    }
    let plan = inboxes::with_destinations(plan, &subjects, args, settings, is_tenant).await;
    let plan = inboxes::without_unknown(plan, settings, &*admin).await;
    if !yes && !dry_run {
        let preview = Shown::new(&request, plan.preview(&*admin).await?);
        let question = format!("{}\n\nErase this permanently?", preview.text());
        ask::confirm("erase", &question, output)?;
    }
    let report = match dry_run {
        true => plan.preview(&*admin).await?,
        false => plan.execute(&*admin).await?,
    };
    let shown = Shown::new(&request, report);
    if yes || output.json {
        shown.warn_of_unmatched();
    }
    output.emit(&shown, Shown::text)?;
    Ok(shown.exit(args))
}

/// Returns whether `--store NAME` has selected this store.
fn is_one_of_several(settings: &Settings) -> bool {
    let origin = settings.origins.get("store.url");
    settings.store_name.is_some() && origin.is_some_and(|origin| origin == "--store")
}
