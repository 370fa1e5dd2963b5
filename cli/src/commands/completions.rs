//! `outbox completions`: what a shell needs to complete commands and flags.

use clap::CommandFactory;
use serde::Serialize;

use crate::args::{Cli, Completions};
use crate::exit::{Exit, Problem};
use crate::output::Output;

#[derive(Debug, Serialize)]
struct Script {
    shell: String,
    script: String,
}

/// Runs the command. It reads no configuration, because a shell runs it at startup.
pub fn run(args: &Completions, output: Output) -> Result<Exit, Problem> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut Cli::command(), "outbox", &mut script);
    let script = Script {
        shell: args.shell.to_string(),
        script: String::from_utf8_lossy(&script).into_owned(),
    };
    output.emit(&script, |s| s.script.clone())?;
    Ok(Exit::Ok)
}
