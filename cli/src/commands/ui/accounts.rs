//! `outbox ui user` and `outbox ui token`: the entries of `ui.users_file`.

use std::io::Read;
use std::path::Path;

use outbox_dashboard::{AccountKind, Role, UsersError, UsersFile};
use rand::distr::{Alphanumeric, SampleString};
use serde_json::json;

use crate::args::{UiAccount, UiCommand, UiRole, UiToken, UiUser};
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::{Output, table};

/// A generated password has about 119 bits.
const PASSWORD_CHARACTERS: usize = 20;
/// More than the longest password.
const STDIN_BYTES_MAX: u64 = 8_192;

/// Runs one of the sub-commands.
pub fn run(command: &UiCommand, settings: &Settings, output: Output) -> Result<Exit, Problem> {
    let path = settings.ui.users_file.as_deref().ok_or_else(|| {
        let text = "find the users file: ui.users_file is not set. Hint: set it in outbox.toml, \
                    or set OUTBOX_UI_USERS_FILE";
        Problem::new(Exit::Config, text)
    })?;
    match command {
        UiCommand::User(UiUser::Add {
            account,
            password_stdin,
        }) => add_user(path, account, *password_stdin, output),
        UiCommand::Token(UiToken::Add(account)) => add_token(path, account, output),
        UiCommand::User(UiUser::List) => list(path, AccountKind::User, "users", output),
        UiCommand::Token(UiToken::List) => list(path, AccountKind::Token, "tokens", output),
        UiCommand::User(UiUser::Remove { name }) => remove(path, AccountKind::User, name, output),
        UiCommand::Token(UiToken::Remove { name }) => {
            remove(path, AccountKind::Token, name, output)
        }
    }?;
    Ok(Exit::Ok)
}

fn add_user(path: &Path, user: &UiAccount, stdin: bool, output: Output) -> Result<(), Problem> {
    let (name, role) = (&user.name, role(user));
    let password = match stdin {
        true => read_password()?,
        false => Alphanumeric.sample_string(&mut rand::rng(), PASSWORD_CHARACTERS),
    };
    let replaced = UsersFile::update(path, |file| file.set_user(name, role, &password))?;
    let generated = (!stdin).then_some(&password);
    let added = json!({ "name": name, "role": role, "replaced": replaced, "password": generated });
    output.emit(&added, |_| {
        let verb = if replaced { "replaced" } else { "added" };
        let password = generated.map(|password| format!("\npassword (shown only now): {password}"));
        format!("{verb} {role} {name}{}", password.unwrap_or_default())
    })
}

/// A file that is piped in may have a byte order mark and a line end.
fn read_password() -> Result<String, Problem> {
    let mut text = String::new();
    let read = std::io::stdin()
        .take(STDIN_BYTES_MAX)
        .read_to_string(&mut text);
    let failed = |problem| Problem::new(Exit::Input, format!("read the password: {problem}"));
    read.map_err(|error| failed(error.to_string()))?;
    let password = text
        .trim_start_matches('\u{feff}')
        .trim_end_matches(['\r', '\n']);
    match password.contains(char::is_control) {
        true => Err(failed(
            "it has several lines, or a control character".to_owned(),
        )),
        false => Ok(password.to_owned()),
    }
}

fn add_token(path: &Path, token: &UiAccount, output: Output) -> Result<(), Problem> {
    let (name, role) = (&token.name, role(token));
    let token = UsersFile::update(path, |file| file.add_token(name, role))?;
    // Only the token, so that a script can capture it.
    output.emit(
        &json!({ "name": name, "role": role, "token": token }),
        |_| token,
    )
}

fn list(path: &Path, kind: AccountKind, field: &str, output: Output) -> Result<(), Problem> {
    let accounts = UsersFile::read(path)?.list(kind);
    output.emit(&json!({ field: accounts }), |_| {
        let mut table = table(["NAME", "ROLE"]);
        for account in &accounts {
            table.add_row([account.name.clone(), account.role.to_string()]);
        }
        match accounts.is_empty() {
            true => "none".to_owned(),
            false => table.to_string(),
        }
    })
}

fn remove(path: &Path, kind: AccountKind, name: &str, output: Output) -> Result<(), Problem> {
    UsersFile::update(path, |file| file.remove(kind, name))?;
    output.emit(&json!({ "removed": name }), |_| format!("removed {name}"))
}

fn role(account: &UiAccount) -> Role {
    match account.role {
        UiRole::Viewer => Role::Viewer,
        UiRole::Operator => Role::Operator,
    }
}

impl From<UsersError> for Problem {
    fn from(error: UsersError) -> Self {
        let exit = match error {
            UsersError::Unknown(_) => Exit::NotFound,
            _ => Exit::Config,
        };
        Self::new(exit, error.to_string())
    }
}
