//! The TLS and authentication options. Each is enforced or rejected.

use outbox_credentials::{Unusable, shown};
use serde::{Deserialize, Serialize};

use crate::ConnectError;
use crate::parameters::{Parameters, in_home};
use crate::syntax::Dialect;

/// `sslmode`, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum SslMode {
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

const MODES: [(&str, SslMode); 7] = [
    ("disable", SslMode::Disable),
    ("allow", SslMode::Allow),
    ("prefer", SslMode::Prefer),
    ("require", SslMode::Require),
    ("verify-ca", SslMode::VerifyCa),
    ("verify-full", SslMode::VerifyFull),
    // node-postgres
    ("no-verify", SslMode::Require),
];

/// The methods that `require_auth` can name.
const METHODS: [&str; 7] = [
    "none",
    "password",
    "md5",
    "scram-sha-256",
    "gss",
    "sspi",
    "oauth",
];

/// `channel_binding`
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ChannelBinding {
    Disable,
    Prefer,
    Require,
}

/// A path to a PEM file, or the PEM text itself.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Pem {
    parameter: String,
    source: String,
}

impl Pem {
    /// Reads the file on every call, so that a renewed certificate is used. Blocks.
    pub fn read<T>(
        &self,
        take: impl Fn(&outbox_credentials::Pem) -> Result<T, Unusable>,
    ) -> Result<T, String> {
        let (pem, path) = match self.source.contains("-----BEGIN") {
            true => (
                outbox_credentials::Pem::parse(self.source.as_bytes()),
                "text".to_owned(),
            ),
            false => (
                outbox_credentials::Pem::read(self.source.as_ref()),
                shown(self.source.as_ref()),
            ),
        };
        let taken = pem.and_then(|pem| take(&pem));
        taken.map_err(|error| format!("cannot read {} {path}: {error}", self.parameter))
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Security {
    pub mode: SslMode,
    /// The only trusted authorities. With `None`, the `verify-` modes trust the system's.
    pub roots: Option<Pem>,
    pub revocations: Option<Pem>,
    /// The client certificate and its key.
    pub identity: Option<(Pem, Pem)>,
    /// `sslcertmode=disable`
    pub withholds_identity: bool,
    pub allows_tls12: bool,
    pub allows_tls13: bool,
    pub sends_sni: bool,
    /// `sslnegotiation=direct`
    pub direct: bool,
    pub channel_binding: ChannelBinding,
    /// The authentication methods that the server may choose. `None` allows all.
    pub methods: Option<Vec<String>>,
}

impl Security {
    pub fn new(all: &Parameters) -> Result<Self, ConnectError> {
        all.forbid("sslpassword", "set sslkey to an unencrypted key")?;
        all.forbid(
            "sslcrldir",
            "put the revocation lists in one file, and set sslcrl",
        )?;
        all.forbid("requirepeer", "restrict access to the socket's directory")?;
        all.choice("gssencmode", &[("disable", ()), ("prefer", ())])?;
        let mode = mode(all)?;
        let negotiations = [("postgres", false), ("direct", true)];
        let direct = all.choice("sslnegotiation", &negotiations)? == Some(true);
        if direct && mode < SslMode::Require {
            return Err(ConnectError::rejected(
                "sslnegotiation=direct allows no connection without TLS",
                "set sslmode to require, verify-ca or verify-full",
            ));
        }
        let versions = [("TLSv1", 0), ("TLSv1.1", 1), ("TLSv1.2", 2), ("TLSv1.3", 3)];
        let min = all.choice("ssl_min_protocol_version", &versions)?;
        let max = all.choice("ssl_max_protocol_version", &versions[2..])?;
        let versions = min.unwrap_or(2)..=max.unwrap_or(3);
        if versions.is_empty() {
            let hint = "raise it to at least ssl_min_protocol_version";
            return Err(all.invalid("ssl_max_protocol_version", hint));
        }
        let bindings = [
            ("disable", ChannelBinding::Disable),
            ("prefer", ChannelBinding::Prefer),
            ("require", ChannelBinding::Require),
        ];
        let channel_binding = all.choice("channel_binding", &bindings)?;
        let certificate_modes = [("disable", true), ("allow", false)];
        let withholds_identity = all.choice("sslcertmode", &certificate_modes)? == Some(true);
        let (roots, identity) = certificates(all, mode)?;
        let is_verified = roots.is_some() || mode >= SslMode::VerifyCa;
        if !is_verified && mode != SslMode::Disable && all.get("sslcrl").is_some() {
            return Err(ConnectError::rejected(
                "sslcrl has no effect unless the server certificate is verified",
                "set sslrootcert",
            ));
        }
        Ok(Self {
            mode,
            roots,
            revocations: pem(all, "sslcrl", "root.crl").filter(|_| is_verified),
            identity: identity.filter(|_| !withholds_identity),
            withholds_identity,
            allows_tls12: versions.contains(&2),
            allows_tls13: versions.contains(&3),
            sends_sni: all.flag("sslsni")? != Some(false),
            direct,
            channel_binding: channel_binding.unwrap_or(ChannelBinding::Prefer),
            methods: methods(all)?,
        })
    }

    /// Returns a warning if these options protect less than they seem to.
    pub fn warning(&self) -> Option<String> {
        let text = "sslmode=verify-ca without a root certificate file identifies no server, \
                    because a public authority issues certificates to anyone. Hint: set \
                    sslrootcert to the server's CA certificate, or use sslmode=verify-full";
        (self.mode == SslMode::VerifyCa && self.roots.is_none()).then(|| text.to_owned())
    }

    /// Returns whether sqlx's own handshake enforces all of these options. It adds `sslrootcert`
    /// to the system's authorities, for example, where libpq trusts that file alone.
    pub fn sqlx_enforces(&self) -> bool {
        let is_plain_tls = self.roots.is_none()
            && self.revocations.is_none()
            && self.identity.is_none()
            && self.allows_tls12
            && self.allows_tls13
            && self.sends_sni
            && !self.direct
            && !self.withholds_identity;
        (self.mode == SslMode::Disable || is_plain_tls)
            && self.channel_binding != ChannelBinding::Require
            && self.methods.is_none()
    }
}

/// Returns the strongest mode that any parameter asks for.
fn mode(all: &Parameters) -> Result<SslMode, ConnectError> {
    let named = all.choice("sslmode", &MODES)?;
    let factories = [
        ("org.postgresql.ssl.NonValidatingFactory", false),
        ("org.postgresql.ssl.DefaultJavaSSLFactory", true),
        ("org.postgresql.ssl.LibPQFactory", true),
    ];
    let validates = all.choice("sslfactory", &factories)? != Some(false);
    let is_written = named.is_some() && all.label("sslmode") == "sslmode";
    // For JDBC, `ssl=true` without `sslmode` verifies the certificate and the host name.
    let on = match all.dialect == Dialect::Jdbc && validates && !is_written {
        true => Some(SslMode::VerifyFull),
        false => Some(SslMode::Require),
    };
    let switches = [("true", on), ("1", on), ("false", None), ("0", None)];
    let modes = MODES.map(|(text, mode)| (text, Some(mode)));
    let ssl = all.choice("ssl", &[&switches[..], &modes[..]].concat())?;
    let is_superseded = named.is_some() && all.label("requiressl") != "requiressl";
    let required = all.flag("requiressl")? == Some(true) && !is_superseded;
    let accepts = [
        ("strict", Some(SslMode::VerifyFull)),
        ("accept_invalid_certs", None),
    ];
    let asked = [
        named,
        ssl.flatten(),
        required.then_some(SslMode::Require),
        all.choice("sslaccept", &accepts)?.flatten(),
    ];
    let mode = asked.into_iter().flatten().max();
    match (all.get("sslrootcert"), mode) {
        (Some("system"), None | Some(SslMode::VerifyFull)) => Ok(SslMode::VerifyFull),
        (Some("system"), Some(_)) => Err(ConnectError::rejected(
            "sslrootcert=system is safe only if the host name is verified",
            "set sslmode=verify-full",
        )),
        _ => Ok(mode.unwrap_or(SslMode::Prefer)),
    }
}

/// Returns the parameter, or else the file `default` in `~/.postgresql` if it exists.
fn pem(all: &Parameters, name: &str, default: &str) -> Option<Pem> {
    let default = || in_home(&format!(".postgresql/{default}")).filter(|path| path.exists());
    let source = all.get(name).map(str::to_owned);
    Some(Pem {
        parameter: all.label(name).to_owned(),
        source: source.or_else(|| Some(default()?.to_str()?.to_owned()))?,
    })
}

/// The trusted authorities, and the client certificate with its key.
type Certificates = (Option<Pem>, Option<(Pem, Pem)>);

fn certificates(all: &Parameters, mode: SslMode) -> Result<Certificates, ConnectError> {
    let roots = pem(all, "sslrootcert", "root.crt").filter(|pem| pem.source != "system");
    let certificate = pem(all, "sslcert", "postgresql.crt");
    match (certificate, pem(all, "sslkey", "postgresql.key")) {
        (Some(certificate), Some(key)) => Ok((roots, Some((certificate, key)))),
        _ if mode == SslMode::Disable => Ok((roots, None)),
        // Prisma names the server's authority `sslcert`.
        (Some(authority), None) if all.get("sslaccept") == Some("strict") => {
            Ok((Some(authority), None))
        }
        _ if all.get("sslcert").or(all.get("sslkey")).is_none() => Ok((roots, None)),
        _ => Err(ConnectError::rejected(
            "a client certificate needs both sslcert and sslkey",
            "set both, or set sslrootcert if the file contains the server's CA certificate",
        )),
    }
}

fn methods(all: &Parameters) -> Result<Option<Vec<String>>, ConnectError> {
    let Some(list) = all.get("require_auth") else {
        return Ok(None);
    };
    let is_negated = list.starts_with('!');
    let prefix = if is_negated { "!" } else { "" };
    let named = list.split(',').map(|entry| {
        let method = entry.trim().strip_prefix(prefix);
        method.filter(|method| METHODS.contains(method))
    });
    let Some(named) = named.collect::<Option<Vec<_>>>() else {
        let hint = format!(
            "list any of {}, all with or all without !",
            METHODS.join(", ")
        );
        return Err(all.invalid("require_auth", &hint));
    };
    let allowed = METHODS.into_iter();
    let allowed = allowed.filter(|method| named.contains(method) != is_negated);
    Ok(Some(allowed.map(str::to_owned).collect()))
}
