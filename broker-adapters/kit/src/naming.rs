//! Where messages of a topic go at a destination.

use std::borrow::Cow;
use std::collections::BTreeMap;

use outbox_core::{Pending, STORE_HEADER, Targets, check_store_name};

use crate::{Address, AddressError};

pub(crate) const STORE: &str = "{store}";

/// Returns the store that `message` comes from. A header that is no store's name counts as absent,
/// so it cannot add syntax to a URL.
pub fn store_of(message: &Pending) -> Option<&str> {
    let name = message.header(STORE_HEADER);
    name.filter(|name| check_store_name(name).is_ok())
}

/// A template such as `shop.{topic}`, with names of their own for some topics.
///
/// `{topic}` stands for the message's topic, or for the name that `rename` gives it, and `{key}`
/// for its key, which is empty where it has none. `{store}` stands for [its store](store_of), and
/// stays as it is where that is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Naming {
    parts: Vec<Part>,
    rename: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Text(String),
    Topic,
    Key,
    Store,
}

impl Naming {
    /// The template that `address` has in `option`, or `usual`.
    ///
    /// `check` validates the names that the template gives an ordinary topic and each renamed one.
    ///
    /// # Errors
    /// When the template cannot be read, or gives a name that no broker of this kind takes.
    pub fn of_address(
        address: &Address,
        option: &str,
        usual: &str,
        check: impl Fn(&str) -> Result<(), String>,
    ) -> Result<Self, AddressError> {
        let template = address.option(option).unwrap_or(usual);
        let bad = |problem| address.error(format!("{option} = {template:?}: {problem}"));
        let naming = Self::new(&address.fill_store(template), address.rename()).map_err(bad)?;
        let topics = naming.rename.keys().map(String::as_str);
        for topic in topics.chain(["topic"]) {
            let name = naming.name_in(Some("store"), topic, Some("key"));
            check(&name).map_err(|problem| {
                bad(format!(
                    "topic {topic:?} maps to the invalid name {name:?}: {problem}"
                ))
            })?;
        }
        Ok(naming)
    }

    /// Names that are known without a message: those of renamed topics, and the only one of a
    /// template that has no placeholder.
    pub fn known(&self) -> Vec<String> {
        let has = |part| self.parts.contains(&part);
        match (has(Part::Topic), has(Part::Key) || has(Part::Store)) {
            (_, true) => Vec::new(),
            (false, false) => vec![self.name("", None).into_owned()],
            (true, false) => {
                let renamed = self.rename.keys();
                renamed
                    .map(|topic| self.name(topic, None).into_owned())
                    .collect()
            }
        }
    }

    /// The common prefix of all names.
    pub fn beginning(&self) -> &str {
        match self.parts.first() {
            Some(Part::Text(text)) => text,
            _ => "",
        }
    }

    /// Parses a template that is not an option of its own. The caller must validate the resulting
    /// names.
    ///
    /// # Errors
    /// When it cannot be read. The text names an unknown placeholder, and nothing else of it.
    pub fn new(template: &str, rename: &BTreeMap<String, String>) -> Result<Self, String> {
        Ok(Self {
            parts: parse(template)?,
            rename: rename.clone(),
        })
    }

    /// Where messages of `topic` without a key go.
    pub fn name_of(&self, topic: &str) -> String {
        self.name(topic, None).into_owned()
    }

    /// Whether the name depends on the message's key.
    pub fn parts_keys(&self) -> bool {
        self.parts.contains(&Part::Key)
    }

    /// Whether each store has names of its own.
    pub fn parts_stores(&self) -> bool {
        self.parts.contains(&Part::Store)
    }

    /// Returns one target for each name of a store.
    pub fn targets(&self) -> Targets {
        match (self.parts.contains(&Part::Topic), self.parts_keys()) {
            (false, false) => Targets::one(),
            (true, false) if self.rename.is_empty() => Targets::by_topic(),
            _ => {
                let naming = self.clone();
                Targets::named(move |topic, key| naming.name(topic, key).into())
            }
        }
    }

    /// Like [`Self::targets`], for an adapter that can make concurrent calls. Names that contain
    /// the key still share one call: each message would otherwise have its own.
    pub fn independent_targets(&self) -> Targets {
        match self.parts.contains(&Part::Topic) && !self.parts_keys() {
            true => self.targets().independent(),
            false => self.targets(),
        }
    }

    /// The topic with this name, for consumers; `None` if the name does not identify one.
    pub fn topic_of<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        let (before, after) = match &*self.parts {
            [Part::Topic] => ("", ""),
            [Part::Text(before), Part::Topic] => (before.as_str(), ""),
            [Part::Topic, Part::Text(after)] => ("", after.as_str()),
            [Part::Text(before), Part::Topic, Part::Text(after)] => {
                (before.as_str(), after.as_str())
            }
            _ => return None,
        };
        let name = name.strip_prefix(before)?.strip_suffix(after)?;
        let renamed = self.rename.iter().find(|(_, other)| *other == name);
        Some(renamed.map_or(name, |(topic, _)| topic))
    }

    /// Where `message` goes.
    pub fn of<'a>(&'a self, message: &'a Pending) -> Cow<'a, str> {
        let store = self.parts_stores().then(|| store_of(message)).flatten();
        self.name_in(store, &message.topic, message.key.as_deref())
    }

    /// Rejects a name that starts with the server's `reserved` prefix, unless the template or
    /// `rename` itself does. A role that may enqueue must not write there with the relay's
    /// permissions.
    ///
    /// # Errors
    /// The error names the rejected target.
    pub fn keep_out(&self, message: &Pending, reserved: &str) -> Result<(), String> {
        let begins = |name: &str| {
            let start = name.get(..reserved.len());
            start.is_some_and(|start| start.eq_ignore_ascii_case(reserved))
        };
        let chosen = match self.parts.first() {
            Some(Part::Text(text)) => text,
            Some(Part::Topic) => self.rename.get(&*message.topic).map_or("", String::as_str),
            _ => "",
        };
        let name = self.of(message);
        match begins(&name) && !begins(chosen) {
            true => Err(format!(
                "the message maps to {name:?}, but names that start with {reserved:?} are reserved \
                 by the server. Only the destination's options may select them, not a topic or key"
            )),
            false => Ok(()),
        }
    }

    /// Where a message of `topic` with `key` goes.
    pub fn name<'a>(&'a self, topic: &'a str, key: Option<&'a str>) -> Cow<'a, str> {
        self.name_in(None, topic, key)
    }

    /// Where a message of `store` and `topic` with `key` goes.
    pub fn name_in<'a>(
        &'a self,
        store: Option<&'a str>,
        topic: &'a str,
        key: Option<&'a str>,
    ) -> Cow<'a, str> {
        let topic = self.rename.get(topic).map_or(topic, String::as_str);
        let part = |part: &'a Part| match part {
            Part::Text(text) => text.as_str(),
            Part::Topic => topic,
            Part::Key => key.unwrap_or_default(),
            Part::Store => store.unwrap_or(STORE),
        };
        match &*self.parts {
            [only] => Cow::Borrowed(part(only)),
            parts => Cow::Owned(parts.iter().map(part).collect()),
        }
    }
}

fn parse(template: &str) -> Result<Vec<Part>, String> {
    let mut parts = Vec::new();
    let mut rest = template;
    while let Some((text, behind)) = rest.split_once('{') {
        let known = "valid placeholders: {topic}, {key} and {store}";
        let (name, behind) = behind
            .split_once('}')
            .ok_or(format!("unclosed {{; {known}"))?;
        if !text.is_empty() {
            parts.push(Part::Text(text.to_owned()));
        }
        parts.push(match name {
            "topic" => Part::Topic,
            "key" => Part::Key,
            "store" => Part::Store,
            _ => return Err(format!("{{{name}}} is unknown; {known}")),
        });
        rest = behind;
    }
    if !rest.is_empty() || parts.is_empty() {
        parts.push(Part::Text(rest.to_owned()));
    }
    Ok(parts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::pending;

    fn naming(option: &str, rename: &[(&str, &str)]) -> Result<Naming, AddressError> {
        let rename = rename
            .iter()
            .map(|(a, b)| ((*a).to_owned(), (*b).to_owned()));
        let address: Address = "kafka://a".parse().expect("an address");
        let address = address
            .with_options([("topic".to_owned(), option.to_owned())])
            .expect("one option")
            .with_rename(rename.collect());
        Naming::of_address(&address, "topic", "{topic}", |name| {
            match name.contains('/') {
                true => Err("a topic has no /".to_owned()),
                false => Ok(()),
            }
        })
    }

    #[test]
    fn a_template_names_each_topic_and_some_have_names_of_their_own() {
        let naming = naming("shop.{topic}.{key}", &[("orders.placed", "orders")]).expect("valid");
        assert_eq!(naming.name("orders.placed", Some("7")), "shop.orders.7");
        assert_eq!(naming.name("refunds", None), "shop.refunds.");
    }

    #[test]
    fn store_comes_from_a_valid_header_unless_the_address_selects_one() {
        let from = |store: &str| Pending {
            headers: Some(std::sync::Arc::new(
                [(STORE_HEADER.into(), store.into())].into(),
            )),
            ..pending(1, "orders", None)
        };
        let any = naming("{store}.{topic}", &[]).expect("valid");
        assert_eq!(any.of(&from("eu")), "eu.orders");
        assert_eq!(any.of(&from("a/../b")), "{store}.orders");
        assert_eq!(any.topic_of("eu.orders"), None);

        let address = "kafka://a".parse::<Address>().expect("an address");
        let address = address.with_store(Some("us"));
        let one = Naming::of_address(&address, "topic", "{store}.{topic}", |_| Ok(()));
        let one = one.expect("valid");
        assert_eq!(one.of(&from("eu")), "us.orders");
        assert_eq!(one.topic_of("us.orders"), Some("orders"));
    }

    #[test]
    fn a_message_leads_nobody_to_what_is_the_servers() {
        let message = pending(1, "orders.placed", Some("$JS.API.STREAM.DELETE.X"));
        for (template, rename, may) in [
            ("{key}", &[][..], false),
            ("{topic}.{key}", &[], true),
            ("$KV.carts.{topic}", &[], true),
            ("{topic}", &[("orders.placed", "$KV.carts")], true),
            ("{topic}", &[], true),
        ] {
            let naming = naming(template, rename).expect("valid");
            assert_eq!(naming.keep_out(&message, "$").is_ok(), may, "{template}");
        }
        let naming = naming("{topic}", &[]).expect("valid");
        let message = pending(1, "ActiveMQ.management", None);
        assert!(naming.keep_out(&message, "activemq.").is_err());
    }

    #[test]
    fn a_name_leads_back_to_its_topic_unless_the_template_hides_it() {
        let found = |template: &str, name: &str| {
            let naming = naming(template, &[("orders.placed", "orders")]).expect("valid");
            naming.topic_of(name).map(str::to_owned)
        };
        for (template, name, topic) in [
            ("{topic}", "refunds", Some("refunds")),
            ("shop.{topic}.v1", "shop.orders.v1", Some("orders.placed")),
            ("shop.{topic}", "other.orders", None),
            ("{topic}.{key}", "orders.7", None),
            ("shop", "shop", None),
        ] {
            assert_eq!(found(template, name).as_deref(), topic, "{template}");
        }
    }

    #[test]
    fn messages_share_a_target_if_they_share_a_name() {
        for (template, targets, is_independent) in [
            ("shop", 1, false),
            ("shop.{topic}", 2, true),
            ("{key}", 2, false),
            ("{topic}.{key}", 4, false),
        ] {
            let naming = naming(template, &[("a", "b")]).expect("valid");
            let all = naming.independent_targets();
            let of = |topic: &str| ["1", "2"].map(|key| all.of(&topic.into(), Some(key)));
            let names: std::collections::BTreeSet<_> =
                ["a", "b", "c"].into_iter().flat_map(of).collect();
            let found = (names.len(), all.is_independent());
            assert_eq!(found, (targets, is_independent), "{template}");
        }
    }

    #[test]
    fn names_are_known_before_a_message_where_they_do_not_depend_on_it() {
        for (template, known) in [
            ("{topic}", &["orders"][..]),
            ("shop.{topic}", &["shop.orders"]),
            ("shop", &["shop"]),
            ("shop.{key}", &[]),
            ("{store}.{topic}", &[]),
        ] {
            let naming = naming(template, &[("orders.placed", "orders")]).expect("valid");
            assert_eq!(naming.known(), known, "{template}");
        }
    }

    #[test]
    fn a_template_that_cannot_be_right_is_refused_before_a_message_is_sent() {
        for (template, rename, problem) in [
            (
                "{topik}",
                &[][..],
                "{topik} is unknown; valid placeholders: {topic}, {key} and {store}",
            ),
            ("shop.{topic", &[], "unclosed {"),
            ("shop/{topic}", &[], "name \"shop/topic\": a topic has no /"),
            (
                "{topic}",
                &[("a", "b/c")],
                "\"a\" maps to the invalid name \"b/c\": a topic has no /",
            ),
        ] {
            let error = naming(template, rename).unwrap_err().to_string();
            assert!(error.contains(problem), "{error}");
        }
    }
}
