//! Where messages go.

use std::net::IpAddr;

use outbox_broker_kit::{Address, AddressError, Naming};
use reqwest::Url;

use crate::private::{Private, is_public};

/// Makes the URL for each topic.
#[derive(Clone)]
pub struct Urls {
    naming: Naming,
    query: Option<String>,
    /// Whether receivers may be in a private network.
    pub allow_private: bool,
    /// All messages of a store go to one URL.
    pub are_one: bool,
    /// All messages go to one server.
    pub share_server: bool,
}

impl Urls {
    /// The template is the address itself. It may be a secret, so no error repeats it.
    pub fn of_address(address: &Address) -> Result<Self, AddressError> {
        let [host] = address.hosts() else {
            return Err(address
                .error("expected exactly one host, as in https://example.com/webhooks/{topic}"));
        };
        let port = host.port.map_or(String::new(), |port| format!(":{port}"));
        let server = address.fill_store(&format!("{}://{}{port}", address.scheme(), host.name));
        let template = format!("{server}{}", address.fill_store(address.path()));
        if template.contains("{key}") {
            return Err(address.error("the URL may contain {topic} and {store}, but not {key}"));
        }
        let naming = Naming::new(&template, address.rename());
        let urls = Self {
            naming: naming.map_err(|problem| address.error(problem))?,
            query: address.option("secret_query").map(str::to_owned),
            allow_private: address.flag("allow_private")?,
            are_one: !template.contains("{topic}"),
            share_server: !server.contains('{'),
        };
        let topics = address.rename().keys().map(String::as_str);
        for topic in topics.chain(["topic"]) {
            urls.of(Some("store"), topic)
                .map_err(|problem| address.error(problem))?;
        }
        Ok(urls)
    }

    /// Where messages of `store` and `topic` go, or why they cannot go there.
    pub fn of(&self, store: Option<&str>, topic: &str) -> Result<Url, String> {
        if store.is_none() && self.naming.parts_stores() {
            return Err("the URL contains {store}, but the message names no store".to_owned());
        }
        let url = Url::parse(&self.naming.name_in(store, topic, None));
        let mut url = url.map_err(|e| format!("invalid URL for topic {topic:?}: {e}"))?;
        if self.query.is_some() {
            url.set_query(self.query.as_deref());
        }
        // A host name is checked when it is resolved.
        let host = url.host_str().unwrap_or_default();
        match host.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(ip) if !self.allow_private && !is_public(ip) => Err(Private.to_string()),
            _ => Ok(url),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `Urls` opens no connection, so a broken guard cannot reach these addresses.
    #[test]
    fn private_and_metadata_addresses_are_rejected() {
        for host in ["169.254.169.254", "[fd00:ec2::254]", "0xa9.254.43518"] {
            let address = format!("http://{host}/in").parse().expect(host);
            let error = Urls::of_address(&address).err().expect(host);
            assert!(error.to_string().contains("allow_private"), "{error}");
        }
    }
}
