//! JSON Patch (RFC 6902), for repairing many messages at once.

use outbox_core::limits::PAYLOAD_BYTES_MAX;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Steps of one patch. Each can shift a whole array.
const STEPS_MAX: usize = 10_000;
/// Bytes that a patch copies and moves in one message. A binary payload doubles as hex. A
/// larger message may be copied once.
const CARRIED_BYTES_MAX: usize = 2 * PAYLOAD_BYTES_MAX + 1024;
/// Levels of a document: `payload`, and the 127 that serde_json reads. A much deeper one would
/// overflow the stack.
const DEPTH_MAX: usize = 128;

/// One step of a patch. Paths are JSON Pointers: `/payload/amount`, `/payload/lines/-`.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq)]
#[serde(tag = "op", rename_all = "lowercase")]
pub(crate) enum Step {
    Add { path: String, value: Value },
    Remove { path: String },
    Replace { path: String, value: Value },
    Move { from: String, path: String },
    Copy { from: String, path: String },
    Test { path: String, value: Value },
}

impl Step {
    pub(super) fn pointers(&self) -> impl Iterator<Item = &str> {
        let (path, from) = match self {
            Self::Move { from, path } | Self::Copy { from, path } => (path, Some(from)),
            Self::Add { path, .. }
            | Self::Remove { path }
            | Self::Replace { path, .. }
            | Self::Test { path, .. } => (path, None),
        };
        std::iter::once(path).chain(from).map(String::as_str)
    }
}

/// Returns steps that turn `before` into `after`, both at `path`.
pub(super) fn difference(path: &str, before: &Value, after: &Value) -> Vec<Step> {
    let (Value::Object(before), Value::Object(after)) = (before, after) else {
        let (path, value) = (path.to_owned(), after.clone());
        return Vec::from_iter((before != after).then_some(Step::Replace { path, value }));
    };
    let child = |name: &str| format!("{path}/{}", name.replace('~', "~0").replace('/', "~1"));
    let removed = before.keys().filter(|name| !after.contains_key(*name));
    let mut steps = Vec::from_iter(removed.map(|name| Step::Remove { path: child(name) }));
    for (name, value) in after {
        let path = child(name);
        match before.get(name) {
            Some(old) => steps.extend(difference(&path, old, value)),
            None => steps.push(Step::Add {
                path,
                value: value.clone(),
            }),
        }
    }
    steps
}

/// Applies all steps, or reports the one that fails or would exceed a limit.
pub(super) fn patch(document: &mut Value, steps: &[Step]) -> Result<(), String> {
    if steps.len() > STEPS_MAX {
        return Err(format!(
            "the patch has more than {STEPS_MAX} steps. Hint: replace /payload in one step"
        ));
    }
    let (mut carried, carried_max) = (0, CARRIED_BYTES_MAX.max(document.to_string().len()));
    for step in steps {
        match step {
            Step::Add { path, value } => add(document, path, value.clone())?,
            Step::Remove { path } => drop(remove(document, path)?),
            Step::Replace { path, value } => {
                check_depth(path, value)?;
                *document.pointer_mut(path).ok_or_else(|| nothing(path))? = value.clone();
            }
            Step::Move { from, path } | Step::Copy { from, path } => {
                let value = match step {
                    Step::Move { .. } => remove(document, from)?,
                    _ => document.pointer(from).ok_or_else(|| nothing(from))?.clone(),
                };
                carried += value.to_string().len();
                if carried > carried_max {
                    let text = "the patch copies or moves more than 2 MiB, and more than the \
                                message has. Hint: copy smaller values";
                    return Err(text.to_owned());
                }
                add(document, path, value)?;
            }
            Step::Test { path, value } => match document.pointer(path) {
                Some(found) if found == value => {}
                Some(found) => return Err(format!("{path} is {found}, not {value}")),
                None => return Err(nothing(path)),
            },
        }
    }
    Ok(())
}

fn check_depth(path: &str, value: &Value) -> Result<(), String> {
    match path.matches('/').count() + depth(value) <= DEPTH_MAX {
        true => Ok(()),
        false => Err(format!(
            "the patch nests a value more than {DEPTH_MAX} levels deep"
        )),
    }
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(members) => 1 + members.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

fn nothing(path: &str) -> String {
    format!("no value at {path:?}")
}

/// Returns the parent of `path`, and the member's name or index in it.
fn parent_of<'a>(document: &'a mut Value, path: &str) -> Result<(&'a mut Value, String), String> {
    let (parent, last) = path.rsplit_once('/').ok_or_else(|| {
        format!("{path:?} is not a JSON pointer: it must start with a slash, as in /payload/amount")
    })?;
    let parent = document
        .pointer_mut(parent)
        .ok_or_else(|| nothing(parent))?;
    Ok((parent, last.replace("~1", "/").replace("~0", "~")))
}

fn add(document: &mut Value, path: &str, value: Value) -> Result<(), String> {
    check_depth(path, &value)?;
    match parent_of(document, path)? {
        (Value::Object(object), name) => drop(object.insert(name, value)),
        (Value::Array(array), at) if at == "-" => array.push(value),
        (Value::Array(array), at) if index(&at, path)? <= array.len() => {
            array.insert(index(&at, path)?, value);
        }
        _ => return Err(nothing(path)),
    }
    Ok(())
}

fn remove(document: &mut Value, path: &str) -> Result<Value, String> {
    let removed = match parent_of(document, path)? {
        (Value::Object(object), name) => object.remove(&name),
        (Value::Array(array), at) => {
            let at = index(&at, path)?;
            (at < array.len()).then(|| array.remove(at))
        }
        _ => None,
    };
    removed.ok_or_else(|| nothing(path))
}

fn index(text: &str, path: &str) -> Result<usize, String> {
    text.parse().map_err(|_| {
        format!(
            "{path:?} has the invalid array index {text:?}. Hint: use a number, \
            or - for the end of the array"
        )
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn patched(mut document: Value, steps: Value) -> Result<Value, String> {
        let steps: Vec<Step> = serde_json::from_value(steps).expect("a patch");
        patch(&mut document, &steps).map(|()| document)
    }

    #[test]
    fn each_step_does_what_the_standard_says() {
        let document = json!({"a": {"b/c": 1}, "l": [1, 3]});
        for (step, expected) in [
            (
                json!({"op": "add", "path": "/a/d", "value": 2}),
                json!({"a": {"b/c": 1, "d": 2}, "l": [1, 3]}),
            ),
            (
                json!({"op": "add", "path": "/l/1", "value": 2}),
                json!({"a": {"b/c": 1}, "l": [1, 2, 3]}),
            ),
            (
                json!({"op": "add", "path": "/l/-", "value": 4}),
                json!({"a": {"b/c": 1}, "l": [1, 3, 4]}),
            ),
            (
                json!({"op": "replace", "path": "/a/b~1c", "value": null}),
                json!({"a": {"b/c": null}, "l": [1, 3]}),
            ),
            (
                json!({"op": "remove", "path": "/l/0"}),
                json!({"a": {"b/c": 1}, "l": [3]}),
            ),
            (
                json!({"op": "move", "from": "/l/0", "path": "/x"}),
                json!({"a": {"b/c": 1}, "l": [3], "x": 1}),
            ),
            (
                json!({"op": "copy", "from": "/l", "path": "/a"}),
                json!({"a": [1, 3], "l": [1, 3]}),
            ),
            (
                json!({"op": "test", "path": "/l/0", "value": 1}),
                document.clone(),
            ),
        ] {
            assert_eq!(
                patched(document.clone(), json!([step])),
                Ok(expected),
                "{step}"
            );
        }
    }

    #[test]
    fn growth_stops_at_the_limits() {
        let copy = |n| json!({"op": "copy", "from": "/a", "path": format!("/a/{n}")});
        let large = json!({"a": {"text": "x".repeat(100_000)}});
        let error = patched(large, (0..15).map(copy).collect()).expect_err("too large");
        assert!(error.contains("more than 2 MiB"), "{error}");
        let error = patched(json!({"a": {}}), vec![copy(0); 200].into()).expect_err("too deep");
        assert!(error.contains("128 levels"), "{error}");
    }

    #[test]
    fn a_difference_turns_one_document_into_the_other() {
        let mut before = json!({"a": {"b/c": 1, "same": 2}, "gone": 3});
        let after = json!({"a": {"b/c": [1], "same": 2}, "new": 4});
        let steps = difference("", &before, &after);
        assert_eq!(patch(&mut before, &steps), Ok(()));
        assert_eq!((before, steps.len()), (after, 3));
    }

    #[test]
    fn a_step_that_cannot_be_taken_is_named() {
        for (step, problem) in [
            (
                json!({"op": "replace", "path": "/b", "value": 1}),
                "no value at \"/b\"",
            ),
            (json!({"op": "remove", "path": "/a/x"}), "no value at"),
            (
                json!({"op": "test", "path": "/a", "value": 2}),
                "/a is 1, not 2",
            ),
            (
                json!({"op": "add", "path": "a", "value": 2}),
                "is not a JSON pointer",
            ),
        ] {
            let error = patched(json!({"a": 1}), json!([step])).expect_err("refused");
            assert!(error.contains(problem), "{error}");
        }
    }
}
