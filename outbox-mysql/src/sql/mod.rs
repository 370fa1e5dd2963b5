//! Builds statements for the text protocol.
//!
//! Several statements then travel in one packet, so a relay that freezes cannot stop inside a
//! transaction. Only [`sql!`] puts values into a statement, and it writes each as a [`Literal`].

pub(crate) mod row;

use std::borrow::Cow;
use std::fmt::{self, Display, Write};
use std::sync::Arc;

use chrono::{DateTime, Datelike, Utc};
use uuid::Uuid;

/// One or more statements, or a part of one.
#[derive(Clone, Debug)]
pub struct Sql(Cow<'static, str>);

/// Formats a statement. Every argument is named, and is a [`Literal`]. `concat!` keeps `format!`
/// from capturing a variable that is not listed.
macro_rules! sql {
    ($text:literal $(, $name:ident $(= $value:expr)?)* $(,)?) => {
        $crate::sql::Sql::trusted(format!(
            concat!($text) $(, $name = $crate::sql::AsLiteral(&sql!(@value $name $($value)?)))*
        ))
    };
    (@value $name:ident) => { $name };
    (@value $name:ident $value:expr) => { $value };
}
pub(crate) use sql;

impl Sql {
    pub(crate) const fn fixed(text: &'static str) -> Self {
        Self(Cow::Borrowed(text))
    }

    /// Takes text that contains no unquoted input.
    pub(crate) fn trusted(text: String) -> Self {
        Self(Cow::Owned(text))
    }

    /// Writes the items with `separator` between them. No items give `empty`.
    pub(crate) fn join<T: Literal>(
        items: impl IntoIterator<Item = T>,
        separator: &str,
        empty: &'static str,
    ) -> Self {
        let mut text = String::new();
        for item in items {
            let separator = if text.is_empty() { "" } else { separator };
            let _ = write!(text, "{separator}{}", AsLiteral(&item));
        }
        match text.is_empty() {
            true => Self::fixed(empty),
            false => Self::trusted(text),
        }
    }

    /// A list for `in (…)` or `values`.
    pub(crate) fn list<T: Literal>(items: impl IntoIterator<Item = T>) -> Self {
        Self::join(items, ",", "null")
    }

    /// A JSON array of numbers, or of arrays of numbers, as a character string.
    pub(crate) fn numbers<T: serde::Serialize>(items: &[T]) -> Self {
        let json = serde_json::to_string(items).unwrap_or_default();
        assert!(json.bytes().all(|b| b"0123456789-,[]".contains(&b)));
        Self::trusted(format!("'{json}'"))
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn into_query(self) -> sqlx::RawSql {
        sqlx::raw_sql(sqlx::AssertSqlSafe(self.0.into_owned()))
    }
}

/// A value that can be part of a statement, under any `sql_mode` and character set.
pub(crate) trait Literal {
    fn write(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result;
}

/// Displays a value as its literal.
pub(crate) struct AsLiteral<'a, T: ?Sized>(pub(crate) &'a T);

impl<T: Literal + ?Sized> Display for AsLiteral<'_, T> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.write(out)
    }
}

impl Literal for Sql {
    fn write(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0)
    }
}

macro_rules! displayed {
    ($($type:ty),*) => {$(
        impl Literal for $type {
            fn write(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(out, "{self}")
            }
        }
    )*};
}
displayed!(bool, i32, u32, i64, u64, usize);

impl Literal for f64 {
    fn write(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.is_finite() {
            true => write!(out, "{self:e}"),
            false => out.write_str("null"),
        }
    }
}

/// A binary string. Plain names stay readable in the server's logs; anything else is hex.
impl Literal for [u8] {
    fn write(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        const HEX: &[u8; 16] = b"0123456789abcdef";
        let is_plain = |b: &u8| b.is_ascii_alphanumeric() || b" ._-%/".contains(b);
        if self.iter().all(is_plain) {
            return write!(out, "_binary'{}'", String::from_utf8_lossy(self));
        }
        // An iterator of characters blocks an unoptimized build for seconds on a large payload,
        // while the connection's `wait_timeout` runs.
        let mut digits = vec![0; 2 * self.len()];
        for (pair, &byte) in digits.as_chunks_mut().0.iter_mut().zip(self) {
            *pair = [HEX[(byte >> 4) as usize], HEX[(byte & 15) as usize]];
        }
        let hex = str::from_utf8(&digits).map_err(|_| fmt::Error)?;
        write!(out, "_binary x'{hex}'")
    }
}

macro_rules! as_bytes {
    ($($type:ty),*) => {$(
        impl Literal for $type {
            fn write(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
                Literal::write(&self.as_bytes()[..], out)
            }
        }
    )*};
}
as_bytes!(str, String, Arc<str>, Uuid);

impl Literal for DateTime<Utc> {
    fn write(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "timestamp'{}'", time_text(*self))
    }
}

/// Formats a time, clamped to the years that `DATETIME` supports.
pub(crate) fn time_text(time: DateTime<Utc>) -> String {
    let time = DateTime::from_timestamp_micros(time.timestamp_micros()).unwrap_or(time);
    match time.year() {
        ..1_000 => "1000-01-01 00:00:00".to_owned(),
        10_000.. => "9999-12-31 23:59:59.999999".to_owned(),
        _ => time.format("%F %T%.6f").to_string(),
    }
}

impl<T: Literal> Literal for Option<T> {
    fn write(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Some(value) => value.write(out),
            None => out.write_str("null"),
        }
    }
}

impl<T: Literal + ?Sized> Literal for &T {
    fn write(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        T::write(self, out)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn text_cannot_leave_its_literal() {
        let (plain, hostile) = ("orders.placed", "'\\\0ü");
        let sql = sql!(
            "{plain} {hostile} {none}",
            plain,
            hostile,
            none = None::<i64>
        );
        assert_eq!(sql.0, "_binary'orders.placed' _binary x'275c00c3bc' null");
    }
}
