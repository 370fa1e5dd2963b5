//! Chooses the branch of a union. Plain JSON does not name it.

use super::convert::{Converter, Scope, Written};
use super::json::{Json, Kind};
use super::loss::Loss;
use super::misfit::Misfit;
use super::schema::{Record, Type};

/// A branch's index and type.
type Branch<'s> = (usize, &'s Type);

/// A branch that fits.
#[derive(Clone, Copy)]
struct Fit<'s> {
    loss: Loss,
    record: Option<&'s Record>,
}

impl<'s> Converter<'s> {
    pub fn union(&mut self, json: Json<'_>, kinds: &'s [Type], scope: Scope) -> Written {
        let (is_null, schema) = (json.kind() == Kind::Null, self.schema);
        let all = kinds.iter().map(|kind| schema.resolve(kind)).enumerate();
        let mut branches = all.filter(|(_, kind)| matches!(kind, Type::Null) == is_null);
        // The usual union is a nullable field, which leaves no choice.
        let mut branches: Vec<_> = match (branches.next(), branches.next()) {
            (None, _) if is_null => return Err(Misfit::new("the value is not nullable")),
            (None, _) => return Err(json.is_not("null")),
            (Some(only), None) => return self.branch(json, only, scope),
            (Some(first), Some(second)) => [first, second].into_iter().chain(branches).collect(),
        };
        if scope.is_default {
            let mut fits = branches.into_iter().map(|b| self.branch(json, b, scope));
            return fits
                .find(Result::is_ok)
                .unwrap_or_else(|| Err(no_fit(json)));
        }
        if let Some((named, content)) = named_record(json, &branches) {
            return self.branch(content, named, scope);
        }
        branches.sort_by_key(|(_, kind)| is_last_resort(json, kind));
        self.choose(json, branches, scope)
    }

    /// Writes nothing if the branch does not fit.
    fn branch(&mut self, json: Json<'_>, (index, kind): Branch<'s>, scope: Scope) -> Written {
        let start = self.datum.bytes.len();
        self.datum.count(index);
        let written = self.value(json, kind, scope);
        written.inspect_err(|_| self.datum.bytes.truncate(start))
    }

    /// Writes the first of the branches with the least loss. It must be the only such record.
    fn choose(&mut self, json: Json<'_>, branches: Vec<Branch<'s>>, mut scope: Scope) -> Written {
        scope.is_compared = true;
        let (start, mut deepest) = (self.datum.bytes.len(), no_fit(json));
        let (mut best, mut rival) = (None::<Fit<'s>>, None);
        for branch in branches {
            let record = as_record(branch.1);
            if best.is_some_and(|best| !best.can_yield_to(record)) {
                continue;
            }
            // The best branch so far is at `start..end`.
            let end = self.datum.bytes.len();
            match self
                .branch(json, branch, scope)
                .map(|loss| Fit { loss, record })
            {
                Ok(fit) if best.is_none_or(|best| fit.is_better_than(best)) => {
                    self.datum.bytes.drain(start..end);
                    (best, rival) = (Some(fit), None);
                }
                Ok(fit) => {
                    self.datum.bytes.truncate(end);
                    let is_as_good = best.is_some_and(|best| !best.is_better_than(fit));
                    rival = rival.or(record.filter(|_| is_as_good));
                }
                Err(misfit) if misfit.depth() > deepest.depth() => deepest = misfit,
                Err(_) => {}
            }
            self.expect_steps()?;
        }
        let best = best.ok_or(deepest)?;
        match (best.record, rival) {
            (Some(first), Some(Record { name, .. })) => Err(Misfit::new(format!(
                "the object fits both {} and {name}; choose one with {{\"{name}\": {{…}}}}",
                first.name
            ))),
            _ => Ok(best.loss),
        }
    }
}

impl Fit<'_> {
    /// Returns whether a later branch, which may be a record, could still matter.
    fn can_yield_to(self, record: Option<&Record>) -> bool {
        match self.record {
            Some(_) => record.is_some() || self.loss.drops_digits(),
            None => self.loss > Loss::None,
        }
    }

    /// A record's name has a meaning, so only dropped digits count for or against a record.
    fn is_better_than(self, other: Self) -> bool {
        match self.record.or(other.record) {
            Some(_) => other.loss.drops_digits() && !self.loss.drops_digits(),
            None => self.loss < other.loss,
        }
    }
}

fn no_fit(json: Json<'_>) -> Misfit {
    json.is_not("a value of one of the union's types")
}

fn as_record(kind: &Type) -> Option<&Record> {
    match kind {
        Type::Record(record) => Some(record),
        _ => None,
    }
}

/// Returns the branch and content of `{"full.Name": {…}}`.
fn named_record<'a, 's>(json: Json<'a>, branches: &[Branch<'s>]) -> Option<(Branch<'s>, Json<'a>)> {
    let mut only = None;
    let visited = json.members(|name, content| match only.replace((name, content)) {
        None => Ok(()),
        Some(_) => Err(Misfit::new("more than one member")),
    });
    let (name, content) = visited.ok().and(only)?;
    let mut records = (branches.iter()).filter_map(|&branch| Some((branch, as_record(branch.1)?)));
    // Without a namespace, a record can have the name of a field.
    if (records.clone()).any(|(_, record)| record.lookup.contains_key(&*name)) {
        return None;
    }
    let named = records.find(|(_, record)| record.name == name);
    named.map(|(branch, _)| (branch, content))
}

/// A string is a number or bytes only if it fits no other branch. The same holds for an object as a
/// map.
fn is_last_resort(json: Json<'_>, kind: &Type) -> bool {
    match kind {
        Type::Long | Type::Float | Type::Double | Type::Bytes(_) => json.kind() == Kind::String,
        Type::Map(_) => true,
        _ => false,
    }
}
