//! Parses lists of IDs in JSON: an array, JSON Lines, or the pages of a provider's API. A *row* is one element of the
//! list, and the *column* is the field of a row that has the ID.

use std::collections::BTreeMap;
use std::fmt;

use authmesh::text;
use serde::de::{self, Deserializer as _, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::list::{List, MAX_VALUES, too_many_values};
use crate::cli::common::text::sanitize;

/// Values stay unparsed, so that long numbers keep all digits.
type Object<'a> = BTreeMap<String, &'a RawValue>;

/// Removes leading comments and the fence of a Markdown code block. Also returns the number of removed leading lines.
fn strip_decoration(text: &str) -> (usize, &str) {
    let is_decoration = |line: &&str| {
        let line = line.trim();
        line.is_empty() || ["#", "//", "```"].iter().any(|start| line.starts_with(start))
    };
    let lines = text.split_inclusive('\n').take_while(is_decoration);
    let (count, bytes) = lines.fold((0, 0), |(count, bytes), line| (count + 1, bytes + line.len()));
    let rest = &text[bytes..];
    (count, rest.trim_end().strip_suffix("```").unwrap_or(rest))
}

pub(super) fn is_json(text: &str) -> bool {
    let text = strip_decoration(text).1.trim();
    let starts_with = |bracket: char, is_next: fn(char) -> bool| {
        text.strip_prefix(bracket)
            .is_some_and(|rest| rest.trim_start().starts_with(is_next))
    };
    // IDs such as `{8EAEF023-...}` and `[NULL]` begin with brackets too.
    starts_with('{', |next| next == '"')
        || starts_with('[', |next| matches!(next, '"' | '{' | ']'))
        || (starts_with('[', |next| next.is_ascii_digit()) && text.ends_with(']'))
}

/// `column` selects the ID in each element, by field name or JSON pointer. Without it, the elements must be the IDs.
pub(super) fn parse(text: &str, column: Option<&str>) -> Result<List, String> {
    let (skipped_lines, text) = strip_decoration(text);
    let mut rows = Vec::new();
    for value in serde_json::Deserializer::from_str(text).into_iter::<&RawValue>() {
        let value = value.map_err(|error| {
            format!(
                "line {} is not valid JSON: {}",
                skipped_lines + error.line(),
                describe(&error)
            )
        })?;
        append_rows(&mut rows, value)?;
    }
    let column = column.map(text::bare);
    let first_object = rows.iter().find_map(|row| parse_object(row));
    match (column, first_object) {
        (None, None) => {}
        (None, Some(object)) => {
            return Err(format!(
                "the JSON contains objects: select the member with the ID by --column. The first object has: {}",
                list_members(&object)
            ));
        }
        (Some(column), _) if rows.iter().any(|row| find_column(row, column).is_some()) => {}
        (Some(column), first_object) => {
            rows = unwrap_pages(&rows, column)?;
            if rows.is_empty() {
                let members = first_object.map(|object| format!("; the first object has: {}", list_members(&object)));
                let (column, members) = (sanitize(column), members.unwrap_or_default());
                return Err(format!("no JSON object has the member \"{column}\"{members}"));
            }
        }
    }
    let (mut list, mut line, mut position) = (List::default(), skipped_lines + 1, 0);
    for row in rows {
        // Each row is a slice of `text`, so its address gives its offset.
        let start = row.get().as_ptr().addr() - text.as_ptr().addr();
        line += text[position..start].matches('\n').count();
        position = start;
        let value = column.map_or(Some(row), |column| find_column(row, column));
        match value.and_then(parse_id) {
            Some(id) => list.add(line, id)?,
            None => list.skip(line, "has no string or number as its ID"),
        }
    }
    Ok(list)
}

/// The cause of a syntax error, without the position that `serde_json` appends.
fn describe(error: &serde_json::Error) -> String {
    let message = error.to_string();
    message.split(" at line ").next().unwrap_or_default().to_owned()
}

/// Appends the elements of an array, or any other value itself.
fn append_rows<'a>(rows: &mut Vec<&'a RawValue>, value: &'a RawValue) -> Result<(), String> {
    if value.get().starts_with('[') {
        // The value is valid JSON, so only the limit can fail.
        return value.deserialize_seq(RowVisitor(rows)).map_err(|_| too_many_values());
    }
    rows.push(value);
    (rows.len() <= MAX_VALUES).then_some(()).ok_or_else(too_many_values)
}

/// Collects the elements of an array, and stops at the limit.
struct RowVisitor<'v, 'a>(&'v mut Vec<&'a RawValue>);

impl<'a> Visitor<'a> for RowVisitor<'_, 'a> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut elements: A) -> Result<(), A::Error> {
        while let Some(element) = elements.next_element()? {
            self.0.push(element);
            if self.0.len() > MAX_VALUES {
                return Err(de::Error::custom("too many elements"));
            }
        }
        Ok(())
    }
}

/// APIs wrap their rows in an object, such as `{"value": [...]}`. Returns the rows of each array that has the column.
fn unwrap_pages<'a>(pages: &[&'a RawValue], column: &str) -> Result<Vec<&'a RawValue>, String> {
    let (mut rows, mut array_name) = (Vec::new(), None);
    for (name, member) in pages.iter().filter_map(|page| parse_object(page)).flatten() {
        let start = rows.len();
        if member.get().starts_with('[') {
            append_rows(&mut rows, member)?;
        }
        if !rows[start..].iter().any(|row| find_column(row, column).is_some()) {
            rows.truncate(start);
        } else if *array_name.get_or_insert_with(|| name.clone()) != name {
            return Err("several JSON arrays have the column: extract one of them, for example with `jq`".into());
        }
    }
    Ok(rows)
}

fn parse_object(value: &RawValue) -> Option<Object<'_>> {
    serde_json::from_str(value.get()).ok()
}

fn list_members(object: &Object<'_>) -> String {
    sanitize(&object.keys().map(String::as_str).collect::<Vec<_>>().join(", "))
}

/// Finds the value of `column` in a row. The column is a case-insensitive field name, or a JSON pointer (RFC 6901).
fn find_column<'a>(row: &'a RawValue, column: &str) -> Option<&'a RawValue> {
    let Some(pointer) = column.strip_prefix('/') else {
        let object = parse_object(row)?;
        let in_any_case = || object.iter().find(|(name, _)| name.eq_ignore_ascii_case(column));
        return object
            .get_key_value(column)
            .or_else(in_any_case)
            .map(|(_, value)| *value);
    };
    pointer
        .split('/')
        .try_fold(row, |value, name| match parse_object(value) {
            Some(object) => object.get(&name.replace("~1", "/").replace("~0", "~")).copied(),
            None => {
                let elements: Vec<&RawValue> = serde_json::from_str(value.get()).ok()?;
                elements.get(name.parse::<usize>().ok()?).copied()
            }
        })
}

fn parse_id(value: &RawValue) -> Option<String> {
    match value.get().starts_with(|c: char| c.is_ascii_digit() || c == '-') {
        true => Some(value.get().to_owned()),
        false => serde_json::from_str(value.get())
            .ok()
            .filter(|id: &String| !id.is_empty()),
    }
}
