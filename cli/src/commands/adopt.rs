//! `outbox adopt`: makes a copied or restored store the authoritative one.

use outbox_core::{Admin, Adoption};
use outbox_operations::{adopt, visits};

use super::ask;
use crate::args::Consent;
use crate::exit::{Exit, Problem};
use crate::output::{Output, table};

/// Runs the command: shows a preview, and adopts the store after a confirmation.
pub async fn run(args: &Consent, admin: &dyn Admin, output: Output) -> Result<Exit, Problem> {
    let plan = adopt::plan(admin).await?;
    let before = plan.preview();
    if args.dry_run {
        output.emit(before, describe)?;
        return Ok(Exit::Ok);
    }
    if !args.yes {
        confirm(before, output)?;
    } else if !output.json {
        output.emit(before, describe)?;
    }
    let resumption = match visits::visitor(admin).await {
        Ok(Some(_)) => "Its relay resumes when it next tries this store",
        _ => "Stopped relays resume within 15 s",
    };
    let adopted = plan.execute(admin).await?;
    output.emit(&adopted, |a| match &a.adopted[..] {
        [] => "adopted: the store has no destinations yet".to_owned(),
        names => format!("adopted: {}. {resumption}", names.join(", ")),
    })?;
    Ok(Exit::Ok)
}

/// Only the user can know that the original store no longer publishes.
fn confirm(before: &Adoption, output: Output) -> Result<(), Problem> {
    const DOING: &str = "adopt the store";
    ask::require_terminal(DOING, output)?;
    output.emit(before, describe)?;
    ask::confirm(DOING, "Adopt this store?", output)
}

fn describe(adoption: &Adoption) -> String {
    let was = adoption
        .was
        .as_deref()
        .unwrap_or("(no relay has opened it yet)");
    let problem = match &adoption.problem {
        Some(problem) => format!("Relays reject this store: {problem}."),
        None => {
            "Relays already accept this location. Adopt the store only if it was restored from a \
             backup, if a broker rejects it, or if a relay or `outbox doctor` says so. If a log \
             directory was lost, also run `outbox reconcile --resend`: adoption does not resend \
             its messages."
                .to_owned()
        }
    };
    let mut rows = table(["DESTINATION", "RESUMES AFTER SEQ"]);
    for destination in &adoption.destinations {
        rows.add_row([destination.name.clone(), destination.cursor.to_string()]);
    }
    format!(
        "previous location: {was}\ncurrent location:  {}\n\n{problem}\n\n{rows}\n\nAfter \
         adoption, messages that were sent since the copy or backup was made are sent again. An \
         inbox drops these duplicates. The original store must not publish any more.",
        adoption.is
    )
}
