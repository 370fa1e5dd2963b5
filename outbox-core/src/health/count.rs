//! A number that is exact or estimated.

use std::fmt;
use std::iter::Sum;
use std::ops::Add;

/// A number of messages. It displays as `1,231`, or as `about 50,000`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Count {
    /// The number.
    pub value: u64,
    /// It was counted, and not estimated.
    pub is_exact: bool,
}

impl Count {
    /// Returns a number that was counted or estimated.
    pub fn new(value: u64, is_exact: bool) -> Self {
        Self { value, is_exact }
    }

    /// Returns the form for a table: `1,231`, or `~50,000`.
    pub fn short(self) -> String {
        self.to_string().replace("about ", "~")
    }

    /// Returns `1 message`, or `about 50,000 messages`, for the noun `message`.
    pub fn of(self, noun: &str) -> String {
        format!("{self} {noun}{}", if self.value == 1 { "" } else { "s" })
    }

    /// Returns `1 message is`, or `about 50,000 messages are`.
    pub fn messages_are(self) -> String {
        let verb = if self.value == 1 { "is" } else { "are" };
        format!("{} {verb}", self.of("message"))
    }
}

impl Default for Count {
    fn default() -> Self {
        Self::new(0, true)
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_exact { "" } else { "about " })?;
        let digits = self.value.to_string();
        for (at, digit) in digits.char_indices() {
            let starts_group = at > 0 && (digits.len() - at).is_multiple_of(3);
            write!(f, "{}{digit}", if starts_group { "," } else { "" })?;
        }
        Ok(())
    }
}

impl Add for Count {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        let value = self.value.saturating_add(other.value);
        Self::new(value, self.is_exact && other.is_exact)
    }
}

impl Sum for Count {
    fn sum<I: Iterator<Item = Self>>(counts: I) -> Self {
        counts.fold(Self::default(), Add::add)
    }
}
