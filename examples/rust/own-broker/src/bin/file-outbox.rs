//! The whole `outbox` command, with the scheme `file:`.

use commitsend::relay::Cli;
use file_sink::FileSink;

fn main() -> std::process::ExitCode {
    Cli::new()
        .scheme("file", |address| Ok(FileSink(address.path().into())))
        .main()
}
