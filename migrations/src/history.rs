//! Compares the migrations that a store has recorded with those that this binary contains.

/// How a store's schema relates to this binary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Compatibility {
    /// The schema has all of this binary's migrations. Any later ones are additive.
    Usable,
    /// The schema lacks this binary's latest migrations.
    Older,
    /// The schema has a breaking migration that this binary does not contain.
    Newer,
    /// The schema has recorded later migrations, but not this one.
    Missing(i64),
}

/// The versions that a store has recorded, in any order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct History {
    /// Migrations that a binary must contain to use the store.
    pub breaking: Vec<i64>,
    /// Migrations that older binaries can ignore.
    pub additive: Vec<i64>,
}

impl History {
    /// Returns the schema's version: the highest recorded one, or 0.
    pub fn version(&self) -> i64 {
        let all = self.breaking.iter().chain(&self.additive);
        all.copied().max().unwrap_or(0)
    }

    /// Compares the history with a binary whose last migration is `known`.
    pub fn compatibility(&self, known: i64) -> Compatibility {
        let has =
            |version: &i64| self.breaking.contains(version) || self.additive.contains(version);
        if self.breaking.iter().any(|&version| version > known) {
            Compatibility::Newer
        } else if let Some(version) = (1..self.version()).find(|version| !has(version)) {
            Compatibility::Missing(version)
        } else if self.version() < known {
            Compatibility::Older
        } else {
            Compatibility::Usable
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Compatibility::*;
    use super::*;

    #[test]
    fn only_additive_migrations_may_be_ahead_of_the_binary() {
        for (breaking, additive, expected) in [
            (vec![], vec![], Older),
            (vec![1, 2], vec![], Older),
            (vec![1, 2], vec![3], Usable),
            (vec![1, 2], vec![3, 4, 5], Usable),
            (vec![1, 2, 5], vec![3, 4], Newer),
            (vec![1, 2, 4], vec![3, 5], Newer),
            (vec![1], vec![3], Missing(2)),
            (vec![1, 2], vec![3, 5], Missing(4)),
        ] {
            let history = History { breaking, additive };
            assert_eq!(history.compatibility(3), expected, "{history:?}");
        }
    }
}
