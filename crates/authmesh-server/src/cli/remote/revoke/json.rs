//! Parses lists of IDs in JSON: an array, JSON Lines, or the pages of a provider's API.
#![allow(
    clippy::disallowed_methods,
    reason = "nothing here is parsed into a `Value`, so no name is reserved"
)]

use std::collections::BTreeMap;
use std::fmt;

use authmesh_core::internal::text;
use serde::de::{self, Deserializer as _, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::list::{List, MAX_VALUES, too_many_values};
use crate::cli::common::text::sanitize;

/// Values stay unparsed, so that long numbers keep all digits.
type Object<'a> = BTreeMap<String, &'a RawValue>;

/// How many levels of a row are searched for a second list of IDs.
const MAX_SEARCH_DEPTH: usize = 6;
/// The members with which a page refers to the next one, in lower case and without punctuation.
const NEXT_PAGE_MEMBERS: [&str; 10] = [
    "after",
    "hasmore",
    "next",
    "nextcursor",
    "nextlink",
    "nextpage",
    "nextpagetoken",
    "nexttoken",
    "odatanextlink",
    "paginationtoken",
];
/// The members that count the rows of all pages, spelled in the same way.
const TOTAL_MEMBERS: [&str; 4] = ["odatacount", "total", "totalcount", "totalresults"];

/// The pages that show that rows are missing, each with the reason.
type PageFaults<'a> = Vec<(&'a RawValue, &'static str)>;

/// Removes leading comments and the fence of a Markdown code block. Also returns the number of removed leading lines.
fn strip_decoration(text: &str) -> (usize, &str) {
    let lines = text.split_inclusive('\n').take_while(|line| is_decoration(line));
    let (count, bytes) = lines.fold((0, 0), |(count, bytes), line| (count + 1, bytes + line.len()));
    let rest = &text[bytes..];
    (count, rest.trim_end().strip_suffix("```").unwrap_or(rest))
}

fn is_decoration(line: &str) -> bool {
    let line = line.trim();
    line.is_empty() || ["#", "//", "```"].iter().any(|start| line.starts_with(start))
}

pub fn is_json(text: &str) -> bool {
    let text = strip_decoration(text).1.trim();
    // IDs such as `{8EAEF023-...}` and `[NULL]` begin with brackets too.
    opens_with(text, '{', |next| next == '"')
        || opens_with(text, '[', |next| matches!(next, '"' | '{' | ']'))
        || (opens_with(text, '[', |next| next.is_ascii_digit()) && text.ends_with(']'))
}

fn opens_with(text: &str, bracket: char, is_next: fn(char) -> bool) -> bool {
    text.strip_prefix(bracket)
        .is_some_and(|rest| rest.trim_start().starts_with(is_next))
}

/// `column` selects the ID in each row, by field name or JSON pointer. Without it, the rows must be the IDs.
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

    let column = column.map(text::unquote);
    let first_object = rows.iter().find_map(|row| parse_object(row));
    let mut page_faults = Vec::new();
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
            (rows, page_faults) = unwrap_pages(&rows, column)?;
            if rows.is_empty() {
                let members = first_object.map(|object| format!("; the first object has: {}", list_members(&object)));
                let column = sanitize(column);
                let members = members.unwrap_or_default();
                return Err(format!("no JSON object has the member \"{column}\"{members}"));
            }
        }
    }

    let mut list = List::default();
    let first_line = skipped_lines + 1;
    let mut find_line = line_finder(text, first_line);
    for (page, reason) in page_faults {
        list.skip(find_line(page), reason)?;
    }

    let mut find_line = line_finder(text, first_line);
    for row in rows {
        let line = find_line(row);
        if let Some(column) = column {
            reject_nested_list(row, column, line)?;
        }
        let value = column.map_or(Some(row), |column| find_column(row, column));
        match value.and_then(parse_id) {
            Some(id) => list.add(line, id)?,
            None => list.skip(line, "has no string or number as its ID")?,
        }
    }
    Ok(list)
}

/// Returns a function that gives the line of each value. The values must be slices of `text`, in their order.
fn line_finder(text: &str, mut line: usize) -> impl FnMut(&RawValue) -> usize {
    let mut position = 0;
    move |value| {
        let start = value.get().as_ptr().addr() - text.as_ptr().addr();
        line += text[position..start].matches('\n').count();
        position = start;
        line
    }
}

/// Fails if both the row and a list inside it have the column, as a group and its members do.
fn reject_nested_list(row: &RawValue, column: &str, line: usize) -> Result<(), String> {
    if column.starts_with('/') || !row.get().contains('[') {
        return Ok(());
    }
    let object = parse_object(row).unwrap_or_default();
    let Some((own_name, _)) = find_member(&object, column) else {
        return Ok(());
    };
    // Auth0 lists the accounts of the same user in `identities`.
    let mut members = object.iter().filter(|(name, _)| *name != "identities");
    match members.find(|(_, value)| has_list_with(value, column, false, MAX_SEARCH_DEPTH)) {
        None => Ok(()),
        Some((name, _)) => Err(format!(
            "line {line} has \"{}\" both in the object itself and in \"{}\". To revoke the object's own ID, pass \
             --column /{}. To revoke the inner IDs, extract their array, for example with `jq`",
            sanitize(column),
            sanitize(name),
            sanitize(&own_name.replace('~', "~0").replace('/', "~1"))
        )),
    }
}

/// Whether an object inside an array has the column, at most `depth` levels down.
fn has_list_with(value: &RawValue, column: &str, is_in_array: bool, depth: usize) -> bool {
    if depth == 0 {
        return false;
    }
    if let Some(object) = parse_object(value) {
        return (is_in_array && find_member(&object, column).is_some())
            || object
                .values()
                .any(|member| has_list_with(member, column, is_in_array, depth - 1));
    }
    let mut elements = Vec::new();
    if value.get().starts_with('[') {
        // The elements up to the limit are enough.
        let _ = append_rows(&mut elements, value);
    }
    elements
        .iter()
        .any(|element| has_list_with(element, column, true, depth - 1))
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

/// APIs wrap their rows in an object, such as `{"value": [...]}`. Returns the rows of all pages.
fn unwrap_pages<'a>(pages: &[&'a RawValue], column: &str) -> Result<(Vec<&'a RawValue>, PageFaults<'a>), String> {
    const FAILED: &str = "is an error, or not a page of the list: fetch that page again";
    const INCOMPLETE: &str = "is the last page in the file, but the list has more entries: fetch the other pages too";

    let mut rows = Vec::new();
    let mut faults = Vec::new();
    let Some(array_name) = find_array_name(pages, column)? else {
        return Ok((rows, faults));
    };

    for (number, &page) in (1..).zip(pages) {
        let object = parse_object(page).unwrap_or_default();
        let array = object.get(&array_name).filter(|array| array.get().starts_with('['));
        if let Some(array) = array {
            append_rows(&mut rows, array)?;
        }

        let has_error = |name: &&str| object.get(*name).is_some_and(|error| is_set(error));
        if array.is_none() || ["error", "errors"].iter().any(has_error) {
            faults.push((page, FAILED));
        } else if number == pages.len() && has_more_rows(&object, rows.len()) {
            faults.push((page, INCOMPLETE));
        }
    }
    Ok((rows, faults))
}

/// The name of the array whose elements have the column.
fn find_array_name(pages: &[&RawValue], column: &str) -> Result<Option<String>, String> {
    let mut array_name = None;
    for (name, member) in pages.iter().filter_map(|page| parse_object(page)).flatten() {
        if array_name.as_ref() == Some(&name) || !member.get().starts_with('[') {
            continue;
        }
        let mut rows = Vec::new();
        append_rows(&mut rows, member)?;
        if rows.iter().any(|row| find_column(row, column).is_some()) && array_name.replace(name).is_some() {
            return Err("several JSON arrays have the column: extract one of them, for example with `jq`".into());
        }
    }
    Ok(array_name)
}

/// Whether the page, or an object in it such as `list_metadata`, has a next page or a total above `row_count`.
fn has_more_rows(page: &Object<'_>, row_count: usize) -> bool {
    let inner_objects: Vec<_> = page.values().filter_map(|member| parse_object(member)).collect();
    page.iter().chain(inner_objects.iter().flatten()).any(|(name, value)| {
        let name = name
            .replace(|c: char| !c.is_ascii_alphabetic(), "")
            .to_ascii_lowercase();
        let exceeds_rows = value.get().parse().is_ok_and(|total: usize| total > row_count);
        (NEXT_PAGE_MEMBERS.contains(&&*name) && is_set(value)) || (TOTAL_MEMBERS.contains(&&*name) && exceeds_rows)
    })
}

fn is_set(value: &RawValue) -> bool {
    let content = value
        .get()
        .trim_matches(|c: char| c.is_whitespace() || "[]{}\"".contains(c));
    !matches!(content, "" | "null" | "false" | "0")
}

fn parse_object(value: &RawValue) -> Option<Object<'_>> {
    serde_json::from_str(value.get()).ok()
}

/// Prefers the member whose name has the same case.
fn find_member<'o, 'a>(object: &'o Object<'a>, name: &str) -> Option<(&'o String, &'o &'a RawValue)> {
    object
        .get_key_value(name)
        .or_else(|| object.iter().find(|(member, _)| member.eq_ignore_ascii_case(name)))
}

fn list_members(object: &Object<'_>) -> String {
    sanitize(&object.keys().map(String::as_str).collect::<Vec<_>>().join(", "))
}

/// Finds the value of `column` in a row. The column is a case-insensitive field name, or a JSON pointer (RFC 6901).
fn find_column<'a>(row: &'a RawValue, column: &str) -> Option<&'a RawValue> {
    let Some(pointer) = column.strip_prefix('/') else {
        return find_member(&parse_object(row)?, column).map(|(_, value)| *value);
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
    if value.get().starts_with(|c: char| c.is_ascii_digit() || c == '-') {
        Some(value.get().to_owned())
    } else {
        serde_json::from_str(value.get())
            .ok()
            .filter(|id: &String| !id.is_empty())
    }
}
