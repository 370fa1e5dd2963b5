//! Why a payload does not fit a schema. The text reaches alerts, so it quotes no value.

use std::borrow::Cow;
use std::fmt;

/// The characters of a field's name or a map's key that a path shows.
const NAME_CHARS_MAX: usize = 64;

#[derive(Clone, Debug)]
pub(super) struct Misfit {
    /// Innermost first.
    path: Vec<String>,
    problem: Cow<'static, str>,
}

impl Misfit {
    pub fn new(problem: impl Into<Cow<'static, str>>) -> Self {
        Self {
            path: Vec::new(),
            problem: problem.into(),
        }
    }

    /// Places the misfit in a record's field or a map's entry.
    pub fn in_field(mut self, name: &str) -> Self {
        let name: String = name.chars().take(NAME_CHARS_MAX).collect();
        let is_plain = !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || c == '_');
        self.path.push(match is_plain {
            true => format!(".{name}"),
            false => format!("[{name:?}]"),
        });
        self
    }

    pub fn in_item(mut self, index: usize) -> Self {
        self.path.push(format!("[{index}]"));
        self
    }

    pub fn depth(&self) -> usize {
        self.path.len()
    }
}

impl fmt::Display for Misfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path: String = self.path.iter().rev().map(String::as_str).collect();
        write!(f, "${path}: {}", self.problem)
    }
}
