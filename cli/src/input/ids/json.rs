//! Finds the ID and the time in a JSON record.

use std::sync::Once;

use super::{Entry, IdColumns, Purpose, uuid, warn_of_choice};
use crate::input::json::{Json, JsonReader};
use crate::input::{InputError, listed, similar_name};
use crate::time::parse_time;

/// Returns the next entry. Sets `chosen` to the name of the ID's field.
pub(super) fn entry(
    json: &mut JsonReader,
    columns: &IdColumns,
    purpose: Purpose,
    chosen: &mut Option<String>,
) -> Result<Option<Entry>, InputError> {
    let Some(record) = json.record()? else {
        return Ok(None);
    };
    let wrong = |problem: String| InputError::new(problem).at(record.line);
    let object = match record.parse()? {
        Json::Text(id) => return Ok(Some((record.line, id, None))),
        object @ Json::Object(_) => object,
        other => {
            return Err(wrong(format!(
                "expected an ID or an object, found {}",
                other.kind()
            )));
        }
    };
    let field = |name: &str| -> Result<_, InputError> {
        let similar = similar_name(object.names(), name).map_err(|error| error.at(record.line))?;
        Ok(object.field(name).or_else(|| object.field(similar?)))
    };
    let mut texts = Vec::new();
    for name in columns.id_names() {
        if let Some(Json::Text(id)) = field(name)? {
            texts.push((name, id));
        }
    }
    let mut uuids = texts
        .iter()
        .filter_map(|(name, id)| Some((*name, uuid(id)?)));
    if let Some((name, first)) = uuids.next()
        && uuids.any(|(_, other)| other != first)
    {
        static WARNED: Once = Once::new();
        WARNED.call_once(|| warn_of_choice("fields", name));
    }
    let best = texts.into_iter().min_by_key(|(_, id)| uuid(id).is_none());
    let (id_name, id) = best.ok_or_else(|| {
        let name = columns.id_names()[0];
        wrong(format!("the object has no string field {name:?}")).hint(format!(
            "pass --id-column with one of {}",
            listed(object.names())
        ))
    })?;
    if purpose != Purpose::Ledger {
        let spelled = similar_name(object.names(), id_name).ok().flatten();
        *chosen = Some(spelled.map_or(id_name, String::as_str).to_owned());
        return Ok(Some((record.line, id.clone(), None)));
    }
    let name = columns.time_name();
    let time = match field(name)? {
        None if columns.time.is_some() => return Err(wrong(format!("field {name:?} is missing"))),
        None | Some(Json::Null) => None,
        Some(Json::Text(time)) => Some(time.clone()),
        Some(Json::Literal(time)) if parse_time(time).is_some() => Some((*time).to_owned()),
        Some(Json::Literal(other)) => {
            return Err(wrong(format!("{name:?} is {other}, not a time")));
        }
        Some(other) => return Err(wrong(format!("{name:?} is {}, not a time", other.kind()))),
    };
    Ok(Some((record.line, id.clone(), time)))
}
