//! JSON Patch (RFC 6902), for what is wrong in many messages at once.

use serde::Deserialize;
use serde_json::Value;

/// One step of a patch. Paths are JSON Pointers: `/payload/amount`, `/payload/lines/-`.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(tag = "op", rename_all = "lowercase")]
pub(super) enum Step {
    Add { path: String, value: Value },
    Remove { path: String },
    Replace { path: String, value: Value },
    Move { from: String, path: String },
    Copy { from: String, path: String },
    Test { path: String, value: Value },
}

/// Takes all steps, or says which one cannot be taken.
pub(super) fn patch(document: &mut Value, steps: &[Step]) -> Result<(), String> {
    for step in steps {
        match step {
            Step::Add { path, value } => add(document, path, value.clone())?,
            Step::Remove { path } => drop(remove(document, path)?),
            Step::Replace { path, value } => {
                *document.pointer_mut(path).ok_or_else(|| nothing(path))? = value.clone();
            }
            Step::Move { from, path } => {
                let moved = remove(document, from)?;
                add(document, path, moved)?;
            }
            Step::Copy { from, path } => {
                let copied = document.pointer(from).ok_or_else(|| nothing(from))?.clone();
                add(document, path, copied)?;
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

fn nothing(path: &str) -> String {
    format!("no value at {path:?}")
}

/// Where `path` ends, and the name or number there.
fn place<'a>(document: &'a mut Value, path: &str) -> Result<(&'a mut Value, String), String> {
    let (parent, last) = path.rsplit_once('/').ok_or_else(|| {
        format!("{path:?} is not a JSON pointer: it must start with a slash, as in /payload/amount")
    })?;
    let parent = document
        .pointer_mut(parent)
        .ok_or_else(|| nothing(parent))?;
    Ok((parent, last.replace("~1", "/").replace("~0", "~")))
}

fn add(document: &mut Value, path: &str, value: Value) -> Result<(), String> {
    match place(document, path)? {
        (Value::Object(object), name) => drop(object.insert(name, value)),
        (Value::Array(array), at) => {
            let at = if at == "-" {
                array.len()
            } else {
                index(&at, path)?
            };
            if at > array.len() {
                return Err(nothing(path));
            }
            array.insert(at, value);
        }
        _ => return Err(nothing(path)),
    }
    Ok(())
}

fn remove(document: &mut Value, path: &str) -> Result<Value, String> {
    let removed = match place(document, path)? {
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
