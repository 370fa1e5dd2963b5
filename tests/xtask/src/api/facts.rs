//! Reduces rustdoc's output to facts that user code can depend on.
//!
//! A compatible change only adds facts. An `exhaustive` fact lists all variants or fields of a
//! type, so adding one removes that fact. Members are written `Type.member`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use super::docs::{Library, list, text, variant};
use super::names::{Names, UNNAMEABLE};
use super::types::{Printer, enclose};

/// The auto traits that stable Rust can name.
const AUTO_TRAITS: [&str; 5] = ["Send", "Sync", "Unpin", "UnwindSafe", "RefUnwindSafe"];

/// The public API of all libraries.
#[derive(Debug, Default)]
pub struct Api {
    pub facts: BTreeSet<String>,
    /// Maps every public path to the one that facts use for the same item.
    pub canonical: BTreeMap<String, String>,
    /// Enums and `…Options` structs that are not `#[non_exhaustive]`.
    pub not_extensible: BTreeSet<String>,
}

impl Api {
    pub fn of(libraries: &[Library]) -> Result<Self> {
        Self::collect(libraries).with_context(|| {
            format!(
                "failed to read rustdoc's JSON (format {}). Hint: use the workspace's \
                 rust-version, or extend tests/xtask/src/api for this format",
                libraries[0].json["format_version"]
            )
        })
    }

    /// Returns the facts, one per line.
    pub fn snapshot(&self) -> String {
        self.facts.iter().flat_map(|fact| [fact, "\n"]).collect()
    }

    fn collect(libraries: &[Library]) -> Result<Self> {
        let names = Names::of(libraries);
        let mut api = Self::default();
        api.facts.extend(names.others.iter().cloned());
        for (&key, paths) in &names.paths {
            let name = names.canonical(key).context("an item has no path")?;
            for path in paths {
                api.add(format!("path {path}"));
                if path != name {
                    api.add(format!("same {path} {name}"));
                }
                api.canonical.insert(path.clone(), name.to_owned());
            }
            let printer = Printer::new(&names, key.0);
            api.item(&libraries[key.0], printer, name, names.item(key))
                .with_context(|| format!("in {name}"))?;
        }
        for (at, library) in libraries.iter().enumerate() {
            let index = library.json["index"].as_object().context("no index")?;
            for item in index.values().filter(|item| item["crate_id"] == 0) {
                if let ("impl", block) = variant(&item["inner"]) {
                    api.implementation(library, Printer::new(&names, at), block)?;
                }
            }
            api.features(library);
        }
        Ok(api)
    }

    fn add(&mut self, fact: String) {
        self.facts.insert(fact);
    }

    /// Records each feature and the features that it enables, directly or not.
    fn features(&mut self, library: &Library) {
        for (feature, _) in &library.features {
            let fact = format!("feature {}/{feature}", library.name);
            let mut pending = vec![feature];
            while let Some(next) = pending.pop() {
                let found = library.features.iter().filter(|(name, _)| name == next);
                for enabled in found.flat_map(|(_, enables)| enables) {
                    if self.facts.insert(format!("{fact} enables {enabled}")) {
                        pending.push(enabled);
                    }
                }
            }
            self.add(fact);
        }
    }

    fn item<'a>(
        &mut self,
        library: &'a Library,
        mut printer: Printer<'a>,
        name: &str,
        item: &'a Value,
    ) -> Result<()> {
        let (kind, detail) = variant(&item["inner"]);
        let (generics, clauses) = printer.declare(&detail["generics"])?;
        let is_options = kind == "struct" && name.ends_with("Options");
        if (kind == "enum" || is_options) && is_exhaustive(item) {
            self.not_extensible.insert(name.to_owned());
        }
        match kind {
            "function" => {
                let header = &detail["header"];
                let keyword = |word| match header[format!("is_{word}")] == true {
                    true => format!(" [{word}]"),
                    false => String::new(),
                };
                let keywords = keyword("async") + &keyword("unsafe");
                let signature = printer.signature(&detail["sig"])?;
                self.add(format!("fn {name}{generics}{signature}{clauses}{keywords}"));
                if header["is_const"] == true {
                    self.add(format!("const-fn {name}"));
                }
            }
            "constant" | "assoc_const" => {
                self.add(format!("const {name}: {}", printer.ty(&detail["type"])?));
            }
            "static" => self.add(format!("static {name}: {}", printer.ty(&detail["type"])?)),
            "type_alias" | "assoc_type" => {
                let bounds = enclose(": ", &printer.bounds(&detail["bounds"])?, "");
                let value = match &detail["type"] {
                    Value::Null => String::new(),
                    ty => format!(" = {}", printer.ty(ty)?),
                };
                self.add(format!("type {name}{generics}{bounds}{value}{clauses}"));
            }
            "struct" => {
                self.add(format!("struct {name}{generics}{clauses}"));
                self.fields(library, &printer, name, item)?;
            }
            "enum" => {
                self.add(format!("enum {name}{generics}{clauses}"));
                self.variants(library, &printer, name, item)?;
            }
            "trait" => {
                let bounds = enclose(": ", &printer.bounds(&detail["bounds"])?, "");
                self.add(format!("trait {name}{generics}{bounds}{clauses}"));
                if detail["is_dyn_compatible"] == true {
                    self.add(format!("dyn-compatible {name}"));
                }
                for member in list(&detail["items"]).iter().map(|id| library.item(id)) {
                    let name = format!("{name}.{}", text(&member["name"]));
                    if is_required(member) {
                        self.add(format!("required {name}"));
                    }
                    self.item(library, printer.clone(), &name, member)?;
                }
            }
            // A re-exported variant is described with its enum.
            "variant" => {}
            kind => bail!("unknown kind of item {kind:?}"),
        }
        Ok(())
    }

    fn variants(
        &mut self,
        library: &Library,
        printer: &Printer<'_>,
        name: &str,
        item: &Value,
    ) -> Result<()> {
        let detail = &item["inner"]["enum"];
        let mut all = Vec::new();
        for case in list(&detail["variants"]).iter().map(|id| library.item(id)) {
            all.push(text(&case["name"]));
            let name = format!("{name}.{}", text(&case["name"]));
            self.add(format!("variant {name}"));
            self.fields(library, printer, &name, case)?;
        }
        if is_exhaustive(item) && detail["has_stripped_variants"] != true {
            all.sort_unstable();
            self.add(format!("exhaustive {name} [{}]", all.join(", ")));
        }
        Ok(())
    }

    /// Records the fields of a struct or of a variant.
    fn fields(
        &mut self,
        library: &Library,
        printer: &Printer<'_>,
        name: &str,
        item: &Value,
    ) -> Result<()> {
        let (shape, detail) = variant(&variant(&item["inner"]).1["kind"]);
        let ids = match shape {
            "tuple" => list(detail),
            "unit" | "plain" | "struct" => list(&detail["fields"]),
            shape => bail!("unknown kind of struct {shape:?}"),
        };
        let mut all = Vec::new();
        for field in ids.iter().filter(|id| !id.is_null()) {
            let field = library.item(field);
            let ty = printer.ty(&field["inner"]["struct_field"])?;
            self.add(format!("field {name}.{}: {ty}", text(&field["name"])));
            all.push(text(&field["name"]));
        }
        let all_public = all.len() == ids.len() && detail["has_stripped_fields"] != true;
        if all_public && is_exhaustive(item) {
            all.sort_unstable();
            self.add(match (shape, detail) {
                (_, Value::Null) => format!("exhaustive {name} without fields"),
                ("tuple", _) => format!("exhaustive {name} ({})", all.join(", ")),
                _ => format!("exhaustive {name} {{{}}}", all.join(", ")),
            });
        }
        Ok(())
    }

    fn implementation<'a>(
        &mut self,
        library: &'a Library,
        mut printer: Printer<'a>,
        block: &'a Value,
    ) -> Result<()> {
        // A blanket impl is recorded where it is written, not for each type that it covers.
        if !block["blanket_impl"].is_null() || block["is_negative"] == true {
            return Ok(());
        }
        let (_, clauses) = printer.declare(&block["generics"])?;
        let own = printer.ty(&block["for"])?;
        printer.own_type = Some(own.clone());
        let members = list(&block["items"]).iter().map(|id| library.item(id));
        let (owner, members): (_, Vec<_>) = if block["trait"].is_null() {
            let public = members.filter(|member| member["visibility"] == "public");
            let owner = match clauses.is_empty() {
                true => own,
                false => format!("<{own}{clauses}>"),
            };
            (owner, public.collect())
        } else {
            let name = printer.path(&block["trait"])?;
            let fact = match block["is_synthetic"] == true {
                true if !AUTO_TRAITS.contains(&name.as_str()) => return Ok(()),
                // The compiler derives these conditions from private fields.
                true => format!("impl {name} for {own}"),
                false if name == "StructuralPartialEq" => return Ok(()),
                false => format!("impl {name} for {own}{clauses}"),
            };
            if !fact.contains(UNNAMEABLE) {
                self.add(fact);
            }
            // The trait fixes the signatures of the methods.
            let types = members.filter(|member| variant(&member["inner"]).0 == "assoc_type");
            (format!("<{own} as {name}>"), types.collect())
        };
        if !owner.contains(UNNAMEABLE) {
            for member in members {
                let name = format!("{owner}.{}", text(&member["name"]));
                self.item(library, printer.clone(), &name, member)?;
            }
        }
        Ok(())
    }
}

fn is_exhaustive(item: &Value) -> bool {
    !list(&item["attrs"]).iter().any(|a| a == "non_exhaustive")
}

/// Returns whether every implementation of a trait must define this member.
fn is_required(member: &Value) -> bool {
    match variant(&member["inner"]) {
        ("function", function) => function["has_body"] != true,
        ("assoc_const", constant) => constant["value"].is_null(),
        (_, associated) => associated["type"].is_null(),
    }
}
