//! A connection to a running broker, for `outbox topic`, `outbox group` and `outbox publisher`.

use outbox_broker::client::{
    Admin, ClientCertificate, ClientError, ClientLogin, ClientOptions, ClientTls,
};

use crate::args::Remote;
use crate::config::{BROKER_PASSWORD_VARIABLE, Settings};
use crate::exit::{Exit, Problem};

/// Connects to the broker that the command line names, or else to the one that is configured.
pub async fn connect(remote: &Remote, settings: &Settings) -> Result<Admin, Problem> {
    Ok(Admin::connect(&options(remote, settings)?).await?)
}

/// How that broker is reached.
pub fn options(remote: &Remote, settings: &Settings) -> Result<ClientOptions, Problem> {
    let broker = &settings.broker;
    let configured = || match &broker.advertise {
        Some(advertised) => advertised.0.to_string(),
        None => broker.listen.0.to_string(),
    };
    let server = remote.broker.as_deref().map(server).transpose()?;
    let mut options = ClientOptions::new(server.unwrap_or_else(configured));
    let own = remote.certificate.clone().zip(remote.private_key.clone());
    let own = own.map(|(certificate, private_key)| ClientCertificate {
        certificate,
        private_key,
    });
    let encrypted = remote.tls || remote.ca.is_some() || own.is_some();
    options.tls = encrypted.then(|| ClientTls {
        ca: remote.ca.clone(),
        own,
    });
    if let Some(user) = &remote.user {
        let variable = |name: &str| std::env::var(name).ok();
        let password = match variable(BROKER_PASSWORD_VARIABLE) {
            None => broker.password_of(user, variable),
            given => Ok(given),
        };
        let password = password.map_err(|why| {
            let text = format!("log in as {user:?}: {why}. Hint: set {BROKER_PASSWORD_VARIABLE}");
            Problem::new(Exit::Config, text)
        })?;
        let password = password.ok_or_else(|| {
            let text = format!(
                "log in as {user:?}: no password. Hint: set {BROKER_PASSWORD_VARIABLE}, or add \
                 the user to outbox.toml. Omit --user if a client certificate identifies the user"
            );
            Problem::new(Exit::Config, text)
        })?;
        let user = user.clone();
        options.login = Some(ClientLogin { user, password });
    }
    Ok(options)
}

/// Checks the value of `--broker`. A URL must not be looked up as a host, or shown with its login.
fn server(given: &str) -> Result<String, Problem> {
    let hint = match given.split_once("://") {
        None => return Ok(given.to_owned()),
        Some(("kafka" | "kafkas", _)) => "pass its host and port, with --tls and --user if needed",
        Some(_) => "create topics and queues of another broker with that broker's own tools",
    };
    let text = format!(
        "read --broker: this command takes HOST:PORT of the bundled broker or Kafka, not a URL. \
         Hint: {hint}"
    );
    Err(Problem::new(Exit::Usage, text))
}

impl From<ClientError> for Problem {
    fn from(error: ClientError) -> Self {
        let exit = match &error {
            ClientError::Unreachable { .. } | ClientError::Silent { .. } => Exit::Unreachable,
            ClientError::Tls { .. } => Exit::Config,
            ClientError::Login { .. } | ClientError::Refused { .. } => Exit::Refused,
            ClientError::NotFound { .. } => Exit::NotFound,
            // `Protocol`, and any variant that the client adds later.
            _ => Exit::Failed,
        };
        Self::new(exit, error.to_string())
    }
}
