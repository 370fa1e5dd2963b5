//! Chooses the branch of a union. Plain JSON does not name it.

use apache_avro::Schema;
use apache_avro::schema::Name;

use super::convert::{Converter, Scope};
use super::datum::Written;
use super::json::{Json, Kind};
use super::misfit::Misfit;

/// A branch's index and type.
type Branch<'s> = (i32, &'s Schema);

impl<'s> Converter<'s> {
    pub fn union(&mut self, json: Json<'_>, variants: &'s [Schema], scope: Scope<'s>) -> Written {
        let is_null = json.kind() == Kind::Null;
        let all = (0..).zip(variants);
        let mut branches = all.filter(|(_, schema)| matches!(schema, Schema::Null) == is_null);
        // The usual union is a nullable field, which leaves no choice.
        match (branches.next(), branches.next()) {
            (None, _) if is_null => Err(Misfit::new("the value is not nullable")),
            (None, _) => Err(json.is_not("null")),
            (Some(only), None) => self.branch(json, only, scope),
            (Some(first), Some(second)) => {
                let branches = [first, second].into_iter().chain(branches);
                let resolve = |(index, schema)| (index, self.resolve(schema, scope));
                let branches = branches.map(resolve).collect();
                self.choose(json, branches, scope)
            }
        }
    }

    /// Writes nothing if the branch does not fit.
    fn branch(&mut self, json: Json<'_>, (index, schema): Branch<'s>, scope: Scope<'s>) -> Written {
        let start = self.datum.bytes.len();
        self.datum.int(index)?;
        let written = self.value(json, schema, scope);
        written.inspect_err(|_| self.datum.bytes.truncate(start))
    }

    /// Writes the first branch that fits. Of the records, only one may fit.
    fn choose(
        &mut self,
        json: Json<'_>,
        mut branches: Vec<Branch<'s>>,
        scope: Scope<'s>,
    ) -> Written {
        if !scope.is_default {
            if let Some((named, content)) = named_record(json, &branches) {
                return self.branch(content, named, scope);
            }
            branches.sort_by_key(|(_, schema)| is_last_resort(json, schema));
        }
        let (mut record, mut deepest) = (None, json.is_not("a value of one of the union's types"));
        for branch in branches {
            let name = record_name(branch.1).filter(|_| !scope.is_default);
            if record.is_some() && name.is_none() {
                continue;
            }
            match (self.branch(json, branch, scope), name, record) {
                (Ok(()), None, _) => return Ok(()),
                (Ok(()), Some(name), None) => record = Some(name),
                (Ok(()), Some(name), Some(first)) => {
                    return Err(Misfit::new(format!(
                        "the object fits both {first} and {name}; choose one with \
                         {{\"{name}\": {{…}}}}"
                    )));
                }
                (Err(misfit), ..) if misfit.depth() > deepest.depth() => deepest = misfit,
                (Err(_), ..) => {}
            }
            self.expect_steps()?;
        }
        record.map(drop).ok_or(deepest)
    }
}

fn record_name(schema: &Schema) -> Option<&Name> {
    match schema {
        Schema::Record(record) => Some(&record.name),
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
    let mut records = branches.iter().filter_map(|&branch| match branch.1 {
        Schema::Record(record) => Some((branch, record)),
        _ => None,
    });
    // Without a namespace, a record can have the name of a field.
    if (records.clone()).any(|(_, record)| record.lookup.contains_key(&*name)) {
        return None;
    }
    let named = records.find(|(_, record)| record.name.fullname(None) == name);
    named.map(|(branch, _)| (branch, content))
}

/// A string is a number or bytes only if it fits no other branch. So is an object a map.
fn is_last_resort(json: Json<'_>, schema: &Schema) -> bool {
    match schema {
        Schema::Long | Schema::Float | Schema::Double | Schema::Bytes | Schema::Fixed(_) => {
            json.kind() == Kind::String
        }
        Schema::Map(_) => true,
        _ => false,
    }
}
