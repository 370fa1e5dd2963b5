//! The outbox command: relay daemon, demo and operator's tools. [`Cli`] runs it.
//!
//! The composition root: it wires the other crates together, and it alone reads `outbox.toml` and
//! the `OUTBOX_*` variables. Libraries read only standard variables, such as `PGHOST` or
//! `AWS_PROFILE` (`ARCHITECTURE.md` lists them). A command reads its `config::Settings`, opens
//! its `store`, runs in `commands` or `demo`, prints through `output` and ends with an
//! `exit::Exit`.
//!
//! # Layers
//! A module imports only from the rows below its own. A test checks the code against this table.
//!
//! | modules | purpose |
//! |---|---|
//! | `main` | The stock binary, with its allocator |
//! | `entry` | [`Cli`]: adds schemes, reads the command line, and starts the runtime |
//! | `demo` | `outbox demo`, which also runs some of the commands |
//! | `commands` | Each other command: it opens what it needs, confirms, and prints |
//! | `send` | The import of a file, for `outbox send` |
//! | `stores`, `brokers` | The list of several stores, and the brokers of the destinations |
//! | `store`, `traces` | Opens one store or inbox, and exports spans |
//! | `signals`, `open_files` | Signals, and the limit of open files |
//! | `output` | Text, JSON and progress bars |
//! | `logging` | The log output |
//! | `invocation` | Which settings a command line needs and overrides |
//! | `args` | The commands and their flags |
//! | `config` | Settings from the file, variables and flags, and their validation |
//! | `input` | Reads the files that users supply |
//! | `exit` | Errors and exit codes |
//! | `time`, `redact` | Parses times, and masks passwords |

mod args;
mod brokers;
mod commands;
mod config;
mod demo;
mod entry;
mod exit;
mod input;
mod invocation;
mod logging;
mod open_files;
mod output;
mod redact;
mod send;
mod signals;
mod store;
mod stores;
mod time;
mod traces;

pub use entry::Cli;
