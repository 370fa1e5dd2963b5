//! Runs rustdoc on small crates and checks which changes are reported.

use std::process::Command;

use super::compare::{append, problems};
use super::docs::{JSON_FLAGS, Library, rustdoc};
use super::facts::Api;

const RELEASED: &str = "
    pub mod limits { pub const MAX: u32 = 1; }
    pub fn removed() {}
    pub fn send<T: Clone>(message: Message, extra: T) -> Option<State> { None }
    pub const fn constant() {}
    #[derive(Clone, Debug)] pub struct Message { pub id: u64 }
    pub struct Page { pub rows: u32 }
    pub struct Handle(u8);
    impl Handle { pub fn open() -> Self { Self(0) } pub fn close(&self) {} }
    pub enum State { Sent, Dead { attempts: u32 } }
    #[non_exhaustive] pub enum Class { Outage }
    #[non_exhaustive] pub struct RelayOptions { pub name: String }
    pub trait Store { fn open(&self); fn close(&self) {} }
";

/// Documents the crates in order. The second can use the first.
fn libraries(crates: &[(&str, &str)]) -> Vec<Library> {
    let directory = tempfile::tempdir().expect("a directory");
    let run = |command: &mut Command, name: &str| {
        let output = command
            .args(["--edition=2024", "--crate-type=lib", "-L."])
            .arg(format!("{name}.rs"))
            .current_dir(directory.path())
            .output()
            .expect("the toolchain runs");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{errors}");
    };
    let mut all = Vec::new();
    for (name, source) in crates {
        std::fs::write(directory.path().join(format!("{name}.rs")), source).expect("written");
        let mut document = Command::new(rustdoc());
        document.args(JSON_FLAGS.split(' ')).arg("--out-dir=.");
        for Library { name, .. } in &all {
            run(Command::new("rustc").arg("--emit=metadata"), name);
            document.arg(format!("--extern={name}=lib{name}.rmeta"));
        }
        run(&mut document, name);
        all.push(Library::read(directory.path(), name).expect("rustdoc's output"));
    }
    all
}

fn compare(released: &[Library], current: &[Library]) -> Vec<String> {
    let snapshot = Api::of(released).expect("an API").snapshot();
    let current = Api::of(current).expect("an API");
    problems(&current, &append("", "v1", &snapshot))
}

fn edited(edits: &[(&str, &str)]) -> String {
    edits.iter().fold(RELEASED.to_owned(), |text, (old, new)| {
        assert!(text.contains(old), "{old}");
        text.replacen(old, new, 1)
    })
}

#[test]
fn hidden_item_is_not_removed() {
    let hidden = edited(&[("pub fn removed", "#[doc(hidden)] pub fn removed")]);
    let found = compare(
        &libraries(&[("a", RELEASED)]),
        &libraries(&[("a", &hidden)]),
    );
    assert!(found.is_empty(), "{found:?}");
}

#[test]
fn member_is_required_only_if_every_release_required_it() {
    let api = |source| Api::of(&libraries(&[("a", source)])).expect("an API");
    let required = api("pub trait Store { fn open(&self); }");
    let provided = api("pub trait Store { fn open(&self) {} }");
    for (first, second) in [(&required, &provided), (&provided, &required)] {
        let record = append("", "v1", &first.snapshot());
        let record = append(&record, "v2", &second.snapshot());
        assert_eq!(problems(&provided, &record), [""; 0]);
        assert_eq!(problems(&required, &record).len(), 1, "{record}");
    }
}

#[test]
fn each_kind_of_break_is_reported() {
    let source = edited(&[
        ("mod limits", "mod bounds"),
        ("pub fn removed() {}", ""),
        ("Option<State>", "Option<Class>"),
        ("pub const fn", "pub fn"),
        ("Clone, Debug", "Debug"),
        ("pub id: u64", "pub id: i64"),
        ("pub rows: u32", "pub rows: u32, pub bytes: u32"),
        (
            "Handle(u8)",
            "Handle(u8, Option<std::sync::mpsc::Receiver<u8>>)",
        ),
        ("Self(0)", "Self(0, None)"),
        ("pub fn close(&self)", "pub fn close(self)"),
        ("Sent,", "Sent, Parked,"),
        ("attempts: u32", "attempts: u32, error: String"),
        ("fn close(&self) {}", "fn close(&self); fn prune<T>(&self);"),
    ]) + "pub enum Mode { Fast } pub struct SendOptions { pub fast: bool }";
    let found = compare(
        &libraries(&[("a", RELEASED)]),
        &libraries(&[("a", &source)]),
    );
    for expected in [
        "v1: mod a::limits",
        "v1: path a::limits::MAX",
        "v1: path a::removed",
        "v1: fn a::send<T0>(a::Message, T0) -> Option<a::State> where T0: Clone",
        "v1: const-fn a::constant",
        "v1: impl Clone for a::Message",
        "v1: field a::Message.id: u64",
        "v1: exhaustive a::Page {rows}",
        "v1: impl Sync for a::Handle",
        "v1: fn a::Handle.close(self: &a::Handle)",
        "v1: exhaustive a::State [Dead, Sent]",
        "v1: exhaustive a::State.Dead {attempts}",
        "v1: dyn-compatible a::Store",
        "a::Store.close needs a default",
        "a::Store.prune needs a default",
        "a::Mode is new and must be #[non_exhaustive]",
        "a::SendOptions is new and must be #[non_exhaustive]",
    ] {
        let reported = found.iter().any(|problem| problem.contains(expected));
        assert!(reported, "{expected} is not in {found:#?}");
    }
}

#[test]
fn additions_and_renamed_parameters_pass() {
    let source = edited(&[
        (
            "<T: Clone>(message: Message, extra: T) -> Option<State>",
            "<X>(m: Message, x: X) -> Option<State> where X: Clone",
        ),
        ("Clone, Debug", "Clone, Debug, Default"),
        ("Handle(u8)", "Handle(u64)"),
        ("open() -> Self", "open() -> Handle"),
        ("Outage", "Outage, Poison"),
        ("pub name: String", "pub name: String, pub rows: u32"),
        ("fn open(&self);", "fn open(&self) {} fn prune(&self) {}"),
    ]) + "#[non_exhaustive] pub enum Mode { Fast } pub trait Inbox { fn accept(&self); }";
    let found = compare(
        &libraries(&[("a", RELEASED)]),
        &libraries(&[("a", &source)]),
    );
    assert_eq!(found, [""; 0]);
}

#[test]
fn items_may_move_or_be_renamed_if_the_old_path_remains() {
    let moved = RELEASED.replace("Page", "Batch");
    let moved = format!("mod inner {{ {moved} }} pub use inner::*;");
    let facade = "extern crate b;
        pub use b::{Class, Handle, Message, RelayOptions, State, Store};
        pub use b::{constant, limits, removed, send};
        pub type Page = b::Batch;";
    let current = libraries(&[("b", &moved), ("a", facade)]);
    assert_eq!(compare(&libraries(&[("a", RELEASED)]), &current), [""; 0]);
}

#[test]
fn a_lost_cargo_feature_is_reported() {
    let with = |features: &[(&str, &[&str])]| {
        let mut all = libraries(&[("a", "")]);
        for (name, enables) in features {
            let enables = enables.iter().map(ToString::to_string).collect();
            all[0].features.push((name.to_string(), enables));
        }
        all
    };
    let released = with(&[("default", &["http"]), ("http", &[]), ("kafka", &[])]);
    let current = with(&[("default", &[]), ("http", &[]), ("log", &[])]);
    assert_eq!(
        compare(&released, &current),
        [
            "removed or changed since v1: feature a/default enables http",
            "removed or changed since v1: feature a/kafka"
        ]
    );
}

#[test]
fn an_unknown_json_format_is_a_clear_error() {
    let mut all = libraries(&[("a", "pub fn f(_: u8) {}")]);
    let json = all[0]
        .json
        .to_string()
        .replace("\"primitive\":", "\"scalar\":");
    all[0].json = serde_json::from_str(&json).expect("JSON");
    all[0].json["format_version"] = 999.into();
    let error = format!("{:#}", Api::of(&all).expect_err("an unknown kind"));
    assert!(
        error.contains("format 999") && error.contains("unknown kind of type \"scalar\""),
        "{error}"
    );
}
