//! Prints types and signatures, without the details that callers cannot depend on.
//!
//! Argument names are dropped, generic parameters are numbered, bounds are sorted into one `where`
//! clause, and `Self` is replaced by the type.

use anyhow::{Result, bail};
use serde_json::Value;

use super::docs::{list, text, variant};
use super::names::Names;

/// Prints the types of one item.
#[derive(Clone)]
pub struct Printer<'a> {
    names: &'a Names<'a>,
    library: usize,
    /// Generic parameters in scope.
    parameters: Vec<&'a str>,
    /// What `Self` means, inside an `impl`.
    pub own_type: Option<String>,
}

impl<'a> Printer<'a> {
    pub fn new(names: &'a Names<'a>, library: usize) -> Self {
        Self {
            names,
            library,
            parameters: Vec::new(),
            own_type: None,
        }
    }

    /// Brings generic parameters into scope. Returns their list and the `where` clause.
    pub fn declare(&mut self, generics: &'a Value) -> Result<(String, String)> {
        // The parameter behind an `impl Trait` argument is printed with that argument.
        let named = |parameter: &&Value| parameter["kind"]["type"]["is_synthetic"] != true;
        let parameters: Vec<_> = list(&generics["params"]).iter().filter(named).collect();
        let names = parameters.iter().map(|parameter| text(&parameter["name"]));
        self.parameters.extend(names);
        let (mut declared, mut clauses) = (Vec::new(), Vec::new());
        for parameter in parameters {
            let name = self.parameter(&parameter["name"]);
            let (kind, detail) = variant(&parameter["kind"]);
            clauses.extend(self.clauses(&name, detail)?);
            declared.push(match kind {
                "const" => format!("const {name}: {}", self.ty(&detail["type"])?),
                _ if detail["default"].is_null() => name,
                _ => format!("{name} = {}", self.ty(&detail["default"])?),
            });
        }
        for predicate in list(&generics["where_predicates"]) {
            let (subject, detail) = match variant(predicate) {
                ("bound_predicate", detail) => (self.ty(&detail["type"])?, detail),
                ("lifetime_predicate", detail) => (self.parameter(&detail["lifetime"]), detail),
                (kind, _) => bail!("unknown kind of predicate {kind:?}"),
            };
            clauses.extend(self.clauses(&subject, detail)?);
        }
        clauses.sort();
        clauses.dedup();
        Ok((
            enclose("<", &declared, ">"),
            enclose(" where ", &clauses, ""),
        ))
    }

    fn clauses(&self, subject: &str, detail: &Value) -> Result<Vec<String>> {
        let mut bounds = self.bounds(&detail["bounds"])?;
        bounds.extend(list(&detail["outlives"]).iter().map(|l| self.parameter(l)));
        Ok(bounds.iter().map(|b| format!("{subject}: {b}")).collect())
    }

    fn parameter(&self, name: &Value) -> String {
        let name = text(name);
        match self.parameters.iter().rposition(|known| *known == name) {
            Some(number) if name.starts_with('\'') => format!("'l{number}"),
            Some(number) => format!("T{number}"),
            None => match &self.own_type {
                Some(own) if name == "Self" => own.clone(),
                _ => name.to_owned(),
            },
        }
    }

    /// Prints `(arguments) -> result`.
    pub fn signature(&self, signature: &Value) -> Result<String> {
        let inputs = list(&signature["inputs"]).iter().map(|input| {
            let receiver = if input[0] == "self" { "self: " } else { "" };
            Ok(format!("{receiver}{}", self.ty(&input[1])?))
        });
        let inputs = inputs.collect::<Result<Vec<_>>>()?.join(", ");
        Ok(format!("({inputs}){}", self.output(&signature["output"])?))
    }

    fn output(&self, output: &Value) -> Result<String> {
        match output {
            Value::Null => Ok(String::new()),
            output => Ok(format!(" -> {}", self.ty(output)?)),
        }
    }

    pub fn ty(&self, ty: &Value) -> Result<String> {
        let mutable = |detail: &Value| match detail["is_mutable"] == true {
            true => "mut ",
            false => "",
        };
        Ok(match variant(ty) {
            ("resolved_path", path) => self.path(path)?,
            ("generic", name) => self.parameter(name),
            ("primitive", name) => text(name).to_owned(),
            ("infer", _) => "_".to_owned(),
            ("tuple", types) => format!("({})", self.types(types)?),
            ("slice", element) => format!("[{}]", self.ty(element)?),
            ("array", array) => {
                let length = self.parameter(&array["len"]);
                format!("[{}; {length}]", self.ty(&array["type"])?)
            }
            ("impl_trait", bounds) => format!("impl {}", self.bounds(bounds)?.join(" + ")),
            ("function_pointer", pointer) => format!("fn{}", self.signature(&pointer["sig"])?),
            ("raw_pointer", to) => format!("*{}{}", mutable(to), self.ty(&to["type"])?),
            ("borrowed_ref", to) => {
                let lifetime = match self.parameter(&to["lifetime"]).as_str() {
                    "" | "'_" => String::new(),
                    lifetime => format!("{lifetime} "),
                };
                format!("&{lifetime}{}{}", mutable(to), self.ty(&to["type"])?)
            }
            ("dyn_trait", object) => {
                let traits = list(&object["traits"]).iter();
                let traits = traits.map(|bound| self.path(&bound["trait"]));
                let mut parts = traits.collect::<Result<Vec<_>>>()?;
                parts.sort();
                if !object["lifetime"].is_null() {
                    parts.push(self.parameter(&object["lifetime"]));
                }
                format!("dyn {}", parts.join(" + "))
            }
            ("qualified_path", path) => format!(
                "<{}>::{}{}",
                self.ty(&path["self_type"])?,
                text(&path["name"]),
                self.arguments(&path["args"])?
            ),
            (kind, _) => bail!("unknown kind of type {kind:?}"),
        })
    }

    fn types(&self, types: &Value) -> Result<String> {
        let types = list(types).iter().map(|ty| self.ty(ty));
        Ok(types.collect::<Result<Vec<_>>>()?.join(", "))
    }

    /// Prints a type or trait with its generic arguments.
    pub fn path(&self, path: &Value) -> Result<String> {
        let name = self.names.name(self.library, &path["id"]);
        Ok(name + &self.arguments(&path["args"])?)
    }

    fn arguments(&self, arguments: &Value) -> Result<String> {
        let angled = match variant(arguments) {
            ("", _) => return Ok(String::new()),
            ("angle_bracketed", angled) => angled,
            ("parenthesized", call) => {
                let inputs = self.types(&call["inputs"])?;
                return Ok(format!("({inputs}){}", self.output(&call["output"])?));
            }
            (kind, _) => bail!("unknown kind of generic arguments {kind:?}"),
        };
        let terms = list(&angled["args"]).iter().map(|term| self.term(term));
        let mut parts = terms.collect::<Result<Vec<_>>>()?;
        for constraint in list(&angled["constraints"]) {
            let name = text(&constraint["name"]);
            parts.push(match variant(&constraint["binding"]) {
                ("equality", term) => format!("{name} = {}", self.term(term)?),
                (_, bounds) => format!("{name}: {}", self.bounds(bounds)?.join(" + ")),
            });
        }
        Ok(enclose("<", &parts, ">"))
    }

    fn term(&self, term: &Value) -> Result<String> {
        Ok(match variant(term) {
            ("type", ty) => self.ty(ty)?,
            ("lifetime", name) => self.parameter(name),
            ("const" | "constant", constant) => self.parameter(&constant["expr"]),
            ("infer", _) => "_".to_owned(),
            (kind, _) => bail!("unknown kind of generic argument {kind:?}"),
        })
    }

    /// Prints each bound, sorted.
    pub fn bounds(&self, bounds: &Value) -> Result<Vec<String>> {
        let mut printed = Vec::new();
        for bound in list(bounds) {
            printed.push(match variant(bound) {
                ("trait_bound", bound) if bound["modifier"] == "maybe" => {
                    format!("?{}", self.path(&bound["trait"])?)
                }
                ("trait_bound", bound) => self.path(&bound["trait"])?,
                ("outlives", lifetime) => self.parameter(lifetime),
                ("use", captured) => {
                    let names = list(captured).iter().map(|c| self.parameter(variant(c).1));
                    format!("use<{}>", names.collect::<Vec<_>>().join(", "))
                }
                (kind, _) => bail!("unknown kind of bound {kind:?}"),
            });
        }
        printed.sort();
        Ok(printed)
    }
}

/// Joins `parts` with commas between `open` and `close`. Empty if there are no parts.
pub fn enclose(open: &str, parts: &[String], close: &str) -> String {
    match parts {
        [] => String::new(),
        parts => format!("{open}{}{close}", parts.join(", ")),
    }
}
