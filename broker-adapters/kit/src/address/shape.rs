//! The part of an address that all relays of a destination must share.

use outbox_core::fleet::Shape;

use super::{Address, SHOWN_WITHOUT_PATH};

impl Address {
    /// Returns where this sends, and in which form. Logins, certificates and tuning are left out.
    #[doc(hidden)]
    pub fn shape(&self) -> Shape {
        let place = Self {
            login: None,
            options: Default::default(),
            ..self.clone()
        };
        let shown = place.to_string();
        let mut shape = Shape::of(shown.trim_end_matches("/***"));
        if SHOWN_WITHOUT_PATH.contains(&&*self.scheme) && self.path.len() > 1 {
            shape.add_to_address("path", &self.path);
        }
        for (name, value) in &self.options {
            shape.set_option(name, value);
        }
        for (topic, name) in &self.rename {
            shape.set(&format!("rename.{topic}"), name);
        }
        if self.exactly_once {
            shape.set("exactly_once", "true");
        }
        shape
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn differences(own: &str, declared: &str) -> Vec<String> {
        let shape = |text: &str| text.parse::<Address>().expect(text).shape();
        shape(own).differences(&shape(declared), &[])
    }

    #[test]
    fn logins_certificates_and_tuning_are_not_compared() {
        for (own, declared) in [
            (
                "kafkas://app:new@b:1,A:1?ca=/new.pem&compression=lz4",
                "kafka://old:pw@a:1,b:1",
            ),
            (
                "kafka://a?schema_registry=https://u:new@r/x",
                "kafka://a?schema_registry=https://r/x",
            ),
            (
                "https://u:p@a/in?secret=new&timeout=2s",
                "https://a/in?secret=old",
            ),
            (
                "inbox:b?database=postgres://u:new@db/shop?sslmode=require",
                "inbox:b?database=postgres://db/shop",
            ),
            (
                "inbox:b?database=host=db password=new dbname=shop",
                "inbox:b?database=dbname=shop host=db",
            ),
        ] {
            assert_eq!(differences(own, declared), [""; 0], "{own}");
        }
    }

    #[test]
    fn every_place_and_format_is_compared_without_showing_a_secret() {
        for (own, declared, part) in [
            (
                "kafka://a:1",
                "kafka://b:1",
                "address is a:1 instead of b:1",
            ),
            ("kafka://a", "nats://a", "broker is kafka instead of nats"),
            ("inbox:a", "inbox:b", "name is a instead of b"),
            (
                "amqp://a/shop",
                "amqp://a/test",
                "address is a/shop instead of a/test",
            ),
            (
                "kafka://a?topic=x",
                "kafka://a",
                "options.topic is x instead of unset",
            ),
            ("https://a/hush", "https://a/hush2", "address is a (path #"),
            (
                "inbox:b?database=mysql://u:hush@a/x",
                "inbox:b",
                "address is (database #",
            ),
        ] {
            let found = differences(own, declared).join("; ");
            assert!(
                found.starts_with(part) && !found.contains("hush"),
                "{found}"
            );
        }
    }
}
