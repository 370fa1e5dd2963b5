//! Runs rustdoc and loads its JSON output.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::cargo::{BROKERS, DOCKER, cargo, metadata, root, step, with_clippy};

/// Oldest version of rustdoc's JSON format that can be read (Rust 1.95). Newer versions are read
/// too; an item or type of an unknown kind is an error.
const FORMAT_MIN: u64 = 57;
/// Packages in these directories are not meant as dependencies.
const INTERNAL: [&str; 3] = ["examples", "tests", "xtask"];
/// Makes rustdoc write JSON. Needs [`rustdoc`]. A hidden item still compiles in users' programs.
pub const JSON_FLAGS: &str = "-Z unstable-options --output-format json --document-hidden-items";

/// A library crate that users can depend on.
pub struct Library {
    /// Crate name, such as `outbox_core`.
    pub name: String,
    /// Its Cargo features, each with the features that it enables.
    pub features: Vec<(String, Vec<String>)>,
    /// rustdoc's output.
    pub json: Value,
}

impl Library {
    /// Loads `directory/NAME.json`.
    pub fn read(directory: &Path, name: &str) -> Result<Self> {
        let path = directory.join(format!("{name}.json"));
        let bytes =
            std::fs::read(&path).with_context(|| format!("failed to read {}", path.display()))?;
        let json: Value = serde_json::from_slice(&bytes)?;
        let format = json["format_version"].as_u64().unwrap_or(0);
        ensure!(
            format >= FORMAT_MIN,
            "rustdoc wrote JSON format {format}, but {FORMAT_MIN} or newer is required. \
             Hint: update Rust"
        );
        Ok(Self {
            name: name.to_owned(),
            features: Vec::new(),
            json,
        })
    }

    /// Returns the item with this ID, or null if it is private or belongs to another crate.
    pub fn item(&self, id: &Value) -> &Value {
        match &self.json["index"][id.to_string()] {
            item if item["crate_id"] == 0 => item,
            _ => &Value::Null,
        }
    }
}

/// Returns the elements of a JSON array; nothing for any other value.
pub fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Returns a JSON string; empty for any other value.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Splits a serialized enum into its variant name and content.
pub fn variant(value: &Value) -> (&str, &Value) {
    match value.as_object().and_then(|object| object.iter().next()) {
        Some((name, content)) => (name, content),
        None => (text(value), &Value::Null),
    }
}

/// Path of a rustdoc that accepts [`JSON_FLAGS`] on the stable toolchain.
pub fn rustdoc() -> std::path::PathBuf {
    root().join("tests/xtask/src/api/rustdoc.sh")
}

/// Documents the workspace in `source`. Returns `None` if rustdoc reports an error or a warning.
pub fn build(source: &Path) -> Result<Option<Vec<Library>>> {
    let target = target_directory()?;
    let output = target.join("doc");
    let metadata = metadata(source)?;
    let packages = list(&metadata["packages"]);
    let top = Path::new(text(&metadata["workspace_root"]));
    let public = packages.iter().filter(|package| {
        let manifest = Path::new(text(&package["manifest_path"]));
        !INTERNAL.iter().any(|d| manifest.starts_with(top.join(d)))
    });
    let public: Vec<_> = public
        .filter_map(|package| Some((package, targets(package, "lib").next()?)))
        .collect();

    // With an example, Cargo enables the features of dev-dependencies, and reuses clippy's work.
    let mut command = cargo(["doc", "--workspace", "--no-deps", "--keep-going", "--lib"]);
    command.args(["--example=append_rate", BROKERS, DOCKER]);
    crate::release::build_in(with_clippy(&mut command), source, &target);
    command
        .env("RUSTDOC", rustdoc())
        .env("RUSTDOCFLAGS", format!("{JSON_FLAGS} -Dwarnings"));
    if !step("docs", &mut command)? {
        return Ok(None);
    }

    let libraries = public.into_iter().map(|(package, name)| {
        let mut library = Library::read(&output, name)?;
        for (feature, enables) in package["features"].as_object().into_iter().flatten() {
            let enables = list(enables).iter().map(text);
            let own = enables.filter(|other| !other.contains([':', '/']));
            let own = own.map(str::to_owned).collect();
            library.features.push((feature.clone(), own));
        }
        Ok(library)
    });
    libraries.collect::<Result<_>>().map(Some)
}

/// Returns the target directory of this workspace.
pub fn target_directory() -> Result<std::path::PathBuf> {
    Ok(text(&metadata(root())?["target_directory"]).into())
}

/// Returns the names of a package's targets of one kind.
fn targets<'a>(package: &'a Value, kind: &'a str) -> impl Iterator<Item = &'a str> {
    let all = list(&package["targets"]).iter();
    all.filter(move |target| target["kind"][0] == kind)
        .map(|target| text(&target["name"]))
}
