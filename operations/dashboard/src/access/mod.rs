//! Authenticates a request, and finds its user's role.

mod sessions;
mod throttle;
mod users;

use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Mutex};

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use axum::middleware::Next;
use axum::response::Response;
use serde::Serialize;
use tokio::sync::Semaphore;
use tower_sessions::Session;
use utoipa::ToSchema;

use crate::Options;
use crate::app::lock;
use crate::error::{Problem, ProblemKind};
use crate::guard::Peer;
use crate::site::Site;

pub(crate) use sessions::layer as session_layer;
use throttle::Throttle;
pub use users::{Account, AccountKind, Role, UsersError, UsersFile};

/// The user of a request.
#[derive(Clone, Debug)]
pub(crate) struct User {
    /// The name that the audit log records.
    pub name: String,
    pub role: Role,
    pub method: LoginMethod,
}

/// How a request proves its user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum LoginMethod {
    None,
    Password,
    Proxy,
    Token,
}

impl User {
    fn new(name: String, role: Role, method: LoginMethod) -> Self {
        Self { name, role, method }
    }

    pub fn check_operator(&self, options: &Options) -> Result<(), Problem> {
        let text = match self.role {
            Role::Operator => return Ok(()),
            _ if options.requires_login() => "This action needs the role operator.",
            _ => {
                "The dashboard is read-only. Hint: start it with --allow-actions, or set \
                  ui.allow_actions."
            }
        };
        Err(ProblemKind::Forbidden.because(text))
    }
}

/// The inode, size and change time by which a change of the users file is noticed. A copy can keep
/// the modification time.
type Stamp = Option<(u64, u64, i64, i64)>;

pub(crate) struct Access {
    users: Mutex<(Stamp, Arc<UsersFile>)>,
    throttle: Throttle,
    /// One password is verified at a time. Each takes 19 MiB and tens of milliseconds of CPU.
    hashing: Arc<Semaphore>,
}

impl Access {
    pub fn new(options: &Options) -> Result<Self, UsersError> {
        let users = options.users_file.as_deref().map(UsersFile::read);
        Ok(Self {
            users: Mutex::new((None, Arc::new(users.transpose()?.unwrap_or_default()))),
            throttle: Throttle::default(),
            hashing: Arc::new(Semaphore::new(1)),
        })
    }

    /// Returns the current users. If the file becomes unreadable, every login fails.
    fn users(&self, options: &Options) -> Result<Arc<UsersFile>, Problem> {
        let mut cached = lock(&self.users);
        if let Some(path) = &options.users_file {
            let metadata = std::fs::metadata(path).ok();
            let stamp = metadata.map(|m| (m.ino(), m.len(), m.ctime(), m.ctime_nsec()));
            if stamp.is_none() || stamp != cached.0 {
                let users = UsersFile::read(path).map_err(|error| {
                    tracing::error!("failed to {error}");
                    let text = "The users file cannot be read. The server's log has the cause.";
                    ProblemKind::Unavailable.because(text)
                })?;
                *cached = (stamp, Arc::new(users));
            }
        }
        Ok(cached.1.clone())
    }
}

/// The middleware that rejects requests without a user.
pub(crate) async fn require_user(
    State(site): State<Arc<Site>>,
    Extension(peer): Extension<Peer>,
    session: Session,
    mut request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let user = identify(&site, peer, request.headers(), &session).await?;
    let text = "You are not logged in, or your login has expired. Nothing was changed.";
    let user = user.ok_or_else(|| ProblemKind::Unauthenticated.because(text))?;
    request.extensions_mut().insert(user);
    Ok(next.run(request).await)
}

/// Returns the user of an API token, a trusted header or a session, in this order.
pub(crate) async fn identify(
    site: &Site,
    peer: Peer,
    headers: &HeaderMap,
    session: &Session,
) -> Result<Option<User>, Problem> {
    let options = &site.options;
    let role = |is_operator| {
        if is_operator {
            Role::Operator
        } else {
            Role::Viewer
        }
    };
    if !options.requires_login() {
        let (name, role) = ("anonymous".to_owned(), role(options.allow_actions));
        return Ok(Some(User::new(name, role, LoginMethod::None)));
    }
    let users = site.access.users(options)?;
    // A proxy may pass on a bearer token of its own identity provider.
    if let Some(token) = bearer(headers).filter(|token| token.starts_with(users::TOKEN_PREFIX)) {
        let text = "The API token is unknown or was removed.";
        let found = users.token(token);
        let (name, role) = found.ok_or_else(|| ProblemKind::Unauthenticated.because(text))?;
        return Ok(Some(User::new(
            format!("token:{name}"),
            role,
            LoginMethod::Token,
        )));
    }
    if let Some(name) = proxy_user(options, peer, headers) {
        let mut operators = options.trusted_operators.iter();
        let role = role(operators.any(|operator| operator == "*" || operator == name));
        return Ok(Some(User::new(name.to_owned(), role, LoginMethod::Proxy)));
    }
    let login = sessions::read(session).await;
    Ok(login.and_then(|(name, hash)| {
        // Removing a user or changing the password ends the user's sessions.
        let (_, role) = users.password(&name).filter(|(now, _)| *now == hash)?;
        Some(User::new(name, role, LoginMethod::Password))
    }))
}

fn bearer(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

fn proxy_user<'a>(options: &Options, peer: Peer, headers: &'a HeaderMap) -> Option<&'a str> {
    let header = options
        .trusted_header
        .as_ref()
        .filter(|_| options.trusts(peer.0))?;
    let mut values = headers.get_all(header.as_str()).iter();
    // With two values, the proxy has appended its own to one that the client sent.
    let (value, None) = (values.next()?, values.next()) else {
        return None;
    };
    let name = std::str::from_utf8(value.as_bytes()).ok()?.trim();
    let is_name = (1..=256).contains(&name.len()) && !name.contains(char::is_control);
    is_name.then_some(name)
}

/// Returns the client's address: the last one in `X-Forwarded-For` that is not a trusted proxy.
fn client(options: &Options, peer: Peer, headers: &HeaderMap) -> IpAddr {
    let values = headers.get_all("x-forwarded-for").iter().rev();
    let hops = values.flat_map(|value| value.to_str().unwrap_or_default().rsplit(','));
    let mut hops = hops.map_while(|hop| hop.trim().parse::<IpAddr>().ok());
    let mut client = peer.0;
    while options.trusts(client)
        && let Some(hop) = hops.next()
    {
        client = hop;
    }
    client.to_canonical()
}

/// Verifies a password and starts a session.
pub(crate) async fn log_in(
    site: &Site,
    (peer, headers): (Peer, &HeaderMap),
    session: &Session,
    (name, password): (String, String),
) -> Result<User, Problem> {
    let (access, client) = (&site.access, client(&site.options, peer, headers));
    access.throttle.attempt(client, &name)?;
    let users = access.users(&site.options)?;
    let account = users.password(&name).map(|(h, role)| (h.to_owned(), role));
    let (hash, turn) = (
        account.clone(),
        access.hashing.clone().acquire_owned().await,
    );
    let verified = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        users::verify(&password, hash.as_ref().map(|(hash, _)| &**hash))
    });
    let is_verified = verified.await.unwrap_or(false);
    let Some((hash, role)) = account.filter(|_| is_verified) else {
        // An unknown name may be a password that was typed into the wrong field.
        let user = users.password(&name).map_or("(unknown)", |_| &name);
        tracing::warn!(user, %client, "a dashboard login failed");
        return Err(ProblemKind::Unauthenticated.because("The user name or the password is wrong."));
    };
    access.throttle.succeeded(client, &name);
    sessions::start(session, &name, &hash, site.options.session_ttl).await?;
    tracing::info!(user = name, %client, "logged in to the dashboard");
    Ok(User::new(name, role, LoginMethod::Password))
}
