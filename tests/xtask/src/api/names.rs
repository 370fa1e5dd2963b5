//! Finds the paths under which users can import each item.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde_json::Value;

use super::docs::{Library, list, text, variant};

/// Prefix for a type that appears in a signature but cannot be imported.
pub const UNNAMEABLE: &str = "unnameable::";

/// An item: the index of the library that defines it, and its ID there.
pub type Key = (usize, u64);

/// The public paths of all libraries, following re-exports from one library to another.
pub struct Names<'a> {
    pub libraries: &'a [Library],
    /// Every public path of every item, except modules and macros.
    pub paths: BTreeMap<Key, BTreeSet<String>>,
    /// Facts about modules, macros and re-exported items of dependencies.
    pub others: BTreeSet<String>,
    /// Items by their kind and the path of their definition, which may be private.
    definitions: HashMap<String, Key>,
}

impl<'a> Names<'a> {
    pub fn of(libraries: &'a [Library]) -> Self {
        let mut names = Self {
            libraries,
            paths: BTreeMap::new(),
            others: BTreeSet::new(),
            definitions: HashMap::new(),
        };
        for (at, library) in libraries.iter().enumerate() {
            for (id, summary) in library.json["paths"].as_object().into_iter().flatten() {
                if let (true, Ok(id)) = (summary["crate_id"] == 0, id.parse()) {
                    names.definitions.insert(definition(summary), (at, id));
                }
            }
        }
        for (at, library) in libraries.iter().enumerate() {
            names.export(at, &library.json["root"], &library.name, &mut Vec::new());
        }
        names
    }

    pub fn item(&self, (at, id): Key) -> &'a Value {
        self.libraries[at].item(&id.into())
    }

    /// Returns the path that facts use for an item: the shortest, preferably in its own crate.
    pub fn canonical(&self, key: Key) -> Option<&str> {
        let own = format!("{}::", self.libraries[key.0].name);
        let paths = self.paths.get(&key)?.iter();
        let best = paths.min_by_key(|path| (!path.starts_with(&own), path.matches("::").count()));
        best.map(String::as_str)
    }

    /// Returns the name of the item to which library `at` refers by `id`.
    ///
    /// Modules are left out for items of other projects, because rustdoc reports private ones.
    pub fn name(&self, at: usize, id: &Value) -> String {
        let key = self.resolve(at, id);
        if let Some(path) = key.and_then(|key| self.canonical(key)) {
            return path.to_owned();
        }
        let path = list(&self.libraries[at].json["paths"][id.to_string()]["path"]);
        let last = path.last().map_or("_", text);
        match path.first().map(text) {
            Some("core" | "alloc" | "std") => last.to_owned(),
            Some(owner) if !self.libraries.iter().any(|l| l.name == owner) => {
                format!("{owner}::{last}")
            }
            _ => format!("{UNNAMEABLE}{last}"),
        }
    }

    fn resolve(&self, at: usize, id: &Value) -> Option<Key> {
        if !self.libraries[at].item(id).is_null() {
            return Some((at, id.as_u64()?));
        }
        let summary = &self.libraries[at].json["paths"][id.to_string()];
        self.definitions.get(&definition(summary)).copied()
    }

    /// Records that `path` leads to an item. `open` holds the modules that are being visited.
    fn export(&mut self, at: usize, id: &Value, path: &str, open: &mut Vec<Key>) {
        let Some(key) = self.resolve(at, id) else {
            let fact = format!("use {path} = {}", self.name(at, id));
            self.others.insert(fact);
            return;
        };
        match variant(&self.item(key)["inner"]) {
            ("module", _) => {
                self.others.insert(format!("mod {path}"));
                self.export_members(key, path, open);
            }
            ("macro", _) => drop(self.others.insert(format!("macro {path}"))),
            ("type_alias", alias) if self.is_second_name(key.0, alias) => {
                self.export(key.0, &alias["type"]["resolved_path"]["id"], path, open);
            }
            _ => drop(self.paths.entry(key).or_default().insert(path.to_owned())),
        }
    }

    /// Returns whether a type alias only renames one of our types, as `type Old = New` does.
    fn is_second_name(&self, at: usize, alias: &Value) -> bool {
        let target = &alias["type"]["resolved_path"];
        list(&alias["generics"]["params"]).is_empty()
            && list(&target["args"]["angle_bracketed"]["args"]).is_empty()
            && self.resolve(at, &target["id"]).is_some()
    }

    fn export_members(&mut self, parent: Key, path: &str, open: &mut Vec<Key>) {
        if open.contains(&parent) {
            return;
        }
        open.push(parent);
        let (at, library) = (parent.0, &self.libraries[parent.0]);
        let inner = &self.item(parent)["inner"];
        let members = list(&inner["module"]["items"]).iter();
        for id in members.chain(list(&inner["enum"]["variants"])) {
            let item = library.item(id);
            match variant(&item["inner"]) {
                ("use", import) if import["is_glob"] == true => {
                    match self.resolve(at, &import["id"]) {
                        Some(module) => self.export_members(module, path, open),
                        None => self.export(at, &import["id"], &format!("{path}::*"), open),
                    }
                }
                ("use", import) => {
                    let path = format!("{path}::{}", text(&import["name"]));
                    self.export(at, &import["id"], &path, open);
                }
                ("module", module) if module["is_stripped"] == true => {}
                ("impl" | "", _) => {}
                _ => self.export(at, id, &format!("{path}::{}", text(&item["name"])), open),
            }
        }
        open.pop();
    }
}

fn definition(summary: &Value) -> String {
    format!("{} {}", summary["kind"], summary["path"])
}
