//! Parses the lists and tables of IDs that people, databases and spreadsheets produce. [`ids`] checks single IDs.

use std::cmp::Reverse;
use std::collections::HashSet;

use authmesh_core::internal::text;

use super::json;
use crate::cli::common::text::sanitize;
use crate::ids;

/// Maximum number of values in a list. It equals the default capacity of a node's revocation table.
pub(super) const MAX_VALUES: usize = 1_000_000;
/// Spreadsheets round long numeric IDs, which then end in zeros. Up to one in this many intact IDs does so by chance.
const IDS_PER_FALSE_POSITIVE: usize = 20;
/// A column counts as rounded only if an ID has lost `MIN_LOST_DIGITS` digits, or `MIN_ROUNDED_ROWS` rows look rounded.
const MIN_LOST_DIGITS: usize = 5;
const MIN_ROUNDED_ROWS: usize = 3;
const MAX_ROWS_BEFORE_HEADER: usize = 20;
/// Bounds the memory for one row.
const MAX_COLUMNS: usize = 16_384;
/// The node's limit for a revoked value.
const MAX_ID_BYTES: usize = 1024;
/// Separators of columns in files without a header.
const SEPARATORS: &[char] = &[',', ';', '\t'];
const LINE_BREAK_IN_ID: &str = "has a line break in its ID: remove the stray quotation mark";
const NOT_AN_ID: &str = "looks like the name of a column or a comment, and was revoked as an ID";
/// A first line with one of these values is probably a column name.
const COMMON_HEADERS: [&str; 13] = [
    "sub",
    "subject",
    "subjects",
    "user_id",
    "userid",
    "user id",
    "sid",
    "session_id",
    "jti",
    "client_id",
    "id",
    "email",
    "username",
];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListEntry {
    pub value: String,
    /// The line in the file, from 1.
    pub line: usize,
}

/// Why a row is skipped or looks wrong. The reason never contains the value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RowNote {
    pub line: usize,
    pub reason: &'static str,
}

#[derive(Debug, Default)]
pub struct List {
    /// The values to revoke, each once.
    pub entries: Vec<ListEntry>,
    /// Rows without a value that can be revoked.
    pub skipped: Vec<RowNote>,
    /// Rows of a column that a spreadsheet has rounded. They are also in `entries`, because some IDs may be intact.
    pub rounded: Vec<RowNote>,
    /// Other entries that look like mistakes, and titles that were ignored.
    pub warnings: Vec<RowNote>,
}

/// Parses a file: JSON, a table with a header (if `column` is set), or a list with one value per line.
/// `exact` disables the checks for damaged IDs. A row without a usable ID is skipped, and is not an error.
pub fn read(bytes: &[u8], column: Option<&str>, exact: bool) -> Result<List, String> {
    let text = text::decode(bytes).map_err(|error| {
        format!(
            "line {} {error}: save the file as UTF-8, which spreadsheets call \"CSV UTF-8\"",
            error.line
        )
    })?;
    let mut list = match column {
        _ if json::is_json(&text) => json::parse(&text, column)?,
        Some(column) => parse_table(&text, column)?,
        None => parse_lines(&text)?,
    };
    if exact {
        list.skip_overlong_ids()
    } else {
        list.check_ids()
    }
    list.skipped.sort_by_key(|note| note.line);
    let entries = &mut list.entries;
    let mut values = HashSet::with_capacity(entries.len());
    let is_new: Vec<bool> = entries
        .iter()
        .map(|entry| values.insert(entry.value.as_str()))
        .collect();
    let mut is_new = is_new.into_iter();
    entries.retain(|_| is_new.next().unwrap_or_default());
    Ok(list)
}

pub(super) fn too_many_values() -> String {
    format!("there are more than {MAX_VALUES} values: use several files")
}

impl List {
    pub(super) fn add(&mut self, line: usize, value: String) -> Result<(), String> {
        self.check_room()?;
        self.entries.push(ListEntry { value, line });
        Ok(())
    }

    pub(super) fn skip(&mut self, line: usize, reason: &'static str) -> Result<(), String> {
        self.check_room()?;
        self.skipped.push(RowNote { line, reason });
        Ok(())
    }

    fn check_room(&self) -> Result<(), String> {
        if self.entries.len() + self.skipped.len() < MAX_VALUES {
            Ok(())
        } else {
            Err(too_many_values())
        }
    }

    /// Records the extra lines of a multi-line `row` as skipped if they look like rows. Many programs do not quote
    /// cells, so a quotation mark in one cell can pair up with one in a later row, and hide the rows in between.
    fn skip_swallowed_rows(&mut self, row: &Row<'_>, looks_like_row: impl Fn(&str) -> bool) -> Result<(), String> {
        const REASON: &str = "is inside a quoted cell of an earlier row: remove the stray quotation mark, or the line \
                              break in that cell";
        let mut lines = (row.line..).zip(split_lines(row.text)).peekable();
        let Some((_, first_text)) = lines.next() else {
            return Ok(());
        };
        while let Some((line, text)) = lines.next() {
            // If the first line is not a complete row, the last line holds its remaining cells and is not a hidden row.
            let continues_this_row = lines.peek().is_none() && !looks_like_row(first_text);
            if !text.trim().is_empty() && looks_like_row(text) && !continues_this_row {
                self.skip(line, REASON)?;
            }
        }
        Ok(())
    }

    /// The node would reject each of these IDs with a request of its own.
    fn skip_overlong_ids(&mut self) {
        let reason = "is longer than 1,024 bytes";
        let overlong = self.entries.extract_if(.., |entry| entry.value.len() > MAX_ID_BYTES);
        let notes = overlong.map(|ListEntry { line, .. }| RowNote { line, reason });
        self.skipped.extend(notes);
    }

    /// Skips the entries that cannot be IDs, and notes those that look rounded or mistaken.
    fn check_ids(&mut self) {
        let mut max_lost_digits = 0;
        for entry in std::mem::take(&mut self.entries) {
            let id = &*entry.value;
            let line = entry.line;
            if let Some(reason) = ids::find_error(id).or_else(|| ids::find_spreadsheet_damage(id)) {
                self.skipped.push(RowNote { line, reason });
                continue;
            }
            match ids::find_warning(id) {
                Some(reason @ ids::ROUNDED_WARNING) => {
                    max_lost_digits = max_lost_digits.max(ids::rounded_digits(id));
                    self.rounded.push(RowNote { line, reason });
                }
                Some(reason) => self.warnings.push(RowNote { line, reason }),
                None => {}
            }
            self.entries.push(entry);
        }
        // Rounding changes a whole column, while a few real IDs end in zeros by chance.
        let exceeds_chance = max_lost_digits >= MIN_LOST_DIGITS || self.rounded.len() >= MIN_ROUNDED_ROWS;
        if !exceeds_chance || self.rounded.len() <= self.entries.len() / IDS_PER_FALSE_POSITIVE {
            self.warnings.append(&mut self.rounded);
        }
        self.warnings.sort_by_key(|note| note.line);
    }
}

fn parse_lines(text: &str) -> Result<List, String> {
    const SEVERAL_COLUMNS: &str = "has several columns: choose one with --column, or put the value in quotation marks if \
                                   the separator is part of it";

    let mut list = List::default();
    for row in Rows::new(text, SEPARATORS) {
        let row = row?;
        if split_lines(row.text).nth(1).is_some() {
            list.skip(row.line, LINE_BREAK_IN_ID)?;
            list.skip_swallowed_rows(&row, |_| true)?;
            continue;
        }

        let Row { line, cells, .. } = row;
        let mut cells = cells.into_iter().filter(|cell| !cell.is_empty());
        let Some(value) = cells.next() else { continue };
        if cells.next().is_some() {
            list.skip(line, SEVERAL_COLUMNS)?;
            continue;
        }

        let is_header =
            list.entries.is_empty() && COMMON_HEADERS.iter().any(|header| value.eq_ignore_ascii_case(header));
        // A spreadsheet error such as `#N/A` is not a comment. `check_ids` reports it as damaged.
        if is_header || value.starts_with('#') && ids::find_spreadsheet_damage(&value).is_none() {
            let reason = NOT_AN_ID;
            list.warnings.push(RowNote { line, reason });
        }
        list.add(line, value)?;
    }

    let mut table_rows = list.skipped.iter().filter(|note| note.reason == SEVERAL_COLUMNS);
    match (table_rows.clone().count(), table_rows.next()) {
        // Most rows have several columns, so the file is a table and needs `--column`.
        (count, Some(first)) if count > list.entries.len() => Err(format!("line {} {SEVERAL_COLUMNS}", first.line)),
        _ => Ok(list),
    }
}

fn parse_table(text: &str, column: &str) -> Result<List, String> {
    let column = text::unquote(column);
    let is_column = |cell: &String| cell.eq_ignore_ascii_case(column);
    // The separator is the one that divides the header into the most columns.
    let headers = [&[','][..], &[';'], &['\t'], &['|'], &[]]
        .into_iter()
        .filter_map(|separators| {
            let mut rows = Rows::new(text, separators);
            let mut leading_rows = rows.by_ref().take(MAX_ROWS_BEFORE_HEADER);
            let header = leading_rows.find_map(|row| row.ok().filter(|row| row.cells.iter().any(is_column)))?;
            Some((header, rows))
        });
    // On a tie, prefer the first candidate. `max_by_key` would return the last, which is the one without a separator.
    let header = headers.min_by_key(|(header, _)| Reverse(header.cells.len()));
    let Some((header, mut rows)) = header else {
        return Err(format!(
            "there is no column \"{}\"{}",
            sanitize(column),
            describe_columns(text)
        ));
    };

    let mut matches = header.cells.iter().enumerate().filter(|(_, cell)| is_column(cell));
    let (Some((index, _)), None) = (matches.next(), matches.next()) else {
        return Err(format!("line {} names the column twice: rename one", header.line));
    };

    let rows_above = Rows::new(text, rows.separators).map_while(Result::ok);
    let width = header.cells.len();
    // With one column, `|` is part of IDs such as `auth0|7`.
    if width == 1 {
        rows.separators = SEPARATORS;
    }
    // After the header, a line that starts with `#` is data, such as `#N/A`.
    rows.has_comments = false;
    let separators = rows.separators;

    // A line inside a quoted cell is either a row hidden by a stray quotation mark, or real text such as an address.
    // Real text rarely has all columns and an ID that resembles `own_id`, the ID of the enclosing row.
    let looks_like_row = |text: &str, own_id: Option<&String>| {
        let cells: Vec<_> = text.split(separators).take(width).map(text::unquote).collect();
        let is_id = |id: &&str| {
            !id.is_empty() && own_id.is_none_or(|own_id| character_classes(own_id) == character_classes(id))
        };
        width == 1 || (cells.len() == width && (separators == ['\t'] || cells.get(index).is_some_and(is_id)))
    };

    let mut list = List::default();
    list.skip_swallowed_rows(&header, |text| width > 1 && looks_like_row(text, None))?;
    let header = Header { row: header, index };
    for row in rows_above.take_while(|row| row.line < header.row.line) {
        header.reject_other_header(&row)?;
        header.note_row_above(&row, &mut list)?;
    }

    for row in rows {
        let mut row = row?;
        let own_id = row
            .cells
            .get(index)
            .filter(|id| !id.is_empty() && !id.contains(['\r', '\n']));
        list.skip_swallowed_rows(&row, |text| looks_like_row(text, own_id))?;
        if row.used_cells().is_empty() {
            continue;
        }

        if header.is_repeated_by(&row) {
            let line = row.line;
            let reason = NOT_AN_ID;
            list.warnings.push(RowNote { line, reason });
        } else {
            header.reject_other_header(&row)?;
        }
        match header.find_fault(&row) {
            Some(reason) => list.skip(row.line, reason)?,
            None => list.add(row.line, row.cells.swap_remove(index))?,
        }
    }
    Ok(list)
}

struct Header<'a> {
    row: Row<'a>,
    /// The position of the selected column.
    index: usize,
}

impl Header<'_> {
    fn is_repeated_by(&self, row: &Row<'_>) -> bool {
        let names = self.row.used_cells();
        let cells = row.used_cells();
        names.len() == cells.len()
            && names
                .iter()
                .zip(cells)
                .all(|(name, cell)| name.eq_ignore_ascii_case(cell))
    }

    /// Fails if the row may be the header of a second table, whose IDs are in another column.
    fn reject_other_header(&self, row: &Row<'_>) -> Result<(), String> {
        let id = row.cells.get(self.index).map_or("", String::as_str);
        let is_column = |cell: &str| text::unquote(cell).eq_ignore_ascii_case(&self.row.cells[self.index]);
        let has_column = match &*row.cells {
            // The second table may have another separator.
            [line] => line.split([',', ';', '\t', '|']).any(is_column),
            cells => cells.iter().any(|cell| is_column(cell)),
        };

        let id_is_name = !id.is_empty() && self.row.cells.iter().any(|name| name.eq_ignore_ascii_case(id));
        // No column is named like an email address, but the rows of a user table often have the value `email`.
        let id_is_email = id.find('@').is_some_and(|position| position > 0);
        if id_is_email || !(has_column || id_is_name) {
            return Ok(());
        }

        let first = self.row.line.min(row.line);
        let second = self.row.line.max(row.line);
        Err(format!(
            "line {first} and line {second} look like the headers of two different tables. If they are, split the \
             file. If line {} is data, rename the column whose name it contains",
            row.line
        ))
    }

    /// A row above the header is a title, or data that sorting or joining has moved there.
    fn note_row_above(&self, row: &Row<'_>, list: &mut List) -> Result<(), String> {
        // Excel reads the separator from a first line such as `sep=;`.
        if row.used_cells().is_empty() || row.text.starts_with("sep=") {
            return Ok(());
        }
        let is_title = row.used_cells().len() == 1 && row.cells[0].contains(' ');
        if self.find_fault(row).is_none() && !is_title {
            return list.skip(row.line, "is above the header: move the header to the top");
        }
        let line = row.line;
        let reason = "is above the header, and was ignored";
        list.warnings.push(RowNote { line, reason });
        Ok(())
    }

    /// Why the row has no cell that is certain to be its ID.
    fn find_fault(&self, row: &Row<'_>) -> Option<&'static str> {
        let width = self.row.cells.len();
        let named_width = self.row.used_cells().len();
        // An unquoted separator in a value shifts the later cells, even if the last of them is empty or has no name.
        let is_too_wide = match self.index {
            0 => row.used_cells().len() > width || (width > 1 && row.cells.len() > width),
            _ => row.used_cells().len() > named_width || row.cells.len() > width,
        };
        if is_too_wide {
            Some("has more columns than the header: put values that contain the separator in quotation marks")
        } else if row.cells.len() < named_width {
            Some("has fewer columns than the header: add the missing separators")
        } else if row.cells[self.index].is_empty() {
            Some("has no value in the column")
        } else {
            row.cells[self.index].contains(['\r', '\n']).then_some(LINE_BREAK_IN_ID)
        }
    }
}

/// Which of these an ID contains: a digit, an `@`, a space. IDs with the same result resemble each other.
fn character_classes(id: &str) -> [bool; 3] {
    [id.contains(char::is_numeric), id.contains('@'), id.contains(' ')]
}

/// Splits at LF, CRLF and CR.
fn split_lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().flat_map(|line| line.split('\r'))
}

fn describe_columns(text: &str) -> String {
    let rows = SEPARATORS
        .chunks(1)
        .filter_map(|separator| Rows::new(text, separator).next()?.ok());
    match rows.max_by_key(|row| row.cells.len()) {
        Some(row) if row.cells.len() > 1 => format!("; line {} has: {}", row.line, sanitize(&row.cells.join(", "))),
        _ => ": the first row must contain the names of the columns".to_owned(),
    }
}

/// A row with its cells, without the quotation marks and spaces around them.
#[derive(Debug)]
struct Row<'a> {
    line: usize,
    /// The row as it is in the file.
    text: &'a str,
    cells: Vec<String>,
}

impl Row<'_> {
    /// The cells up to the last one that is not empty.
    fn used_cells(&self) -> &[String] {
        let last = self.cells.iter().rposition(|cell| !cell.is_empty());
        &self.cells[..last.map_or(0, |last| last + 1)]
    }
}

/// Iterates over rows. Quoted cells may contain separators, line breaks and doubled quotes (RFC 4180).
///
/// The `csv` crate does not report wrong quoting: it reads `"a"b` as the ID `ab`, and an unclosed quote swallows the
/// remaining rows. It also splits a quoted cell that follows a space.
struct Rows<'a> {
    /// The text that has not been parsed yet. It begins in line `line`.
    rest: &'a str,
    line: usize,
    separators: &'a [char],
    /// Whether to skip comment lines: a `#` that is followed by white space, another `#` or nothing.
    has_comments: bool,
}

impl<'a> Rows<'a> {
    const fn new(text: &'a str, separators: &'a [char]) -> Self {
        Self {
            rest: text,
            line: 1,
            separators,
            has_comments: true,
        }
    }

    fn is_comment(&self) -> bool {
        let comment = self.rest.trim_start_matches([' ', '\t']).strip_prefix('#');
        self.has_comments
            && comment.is_some_and(|rest| rest.chars().next().is_none_or(|c| c.is_whitespace() || c == '#'))
    }

    fn end_line(&mut self) {
        let rest = self.rest.strip_prefix('\r').unwrap_or(self.rest);
        self.rest = rest.strip_prefix('\n').unwrap_or(rest);
        self.line += 1;
    }

    fn next_cell(&mut self) -> Result<String, String> {
        let is_end = |c: char| c == '\r' || c == '\n' || self.separators.contains(&c);
        let trimmed = self.rest.trim_start_matches(|c: char| c == ' ' && !is_end(c));
        let Some(mut quoted) = trimmed.strip_prefix('"') else {
            let (cell, rest) = self.rest.split_at(self.rest.find(is_end).unwrap_or(self.rest.len()));
            self.rest = rest;
            return Ok(text::unquote(cell).to_owned());
        };

        let mut cell = String::new();
        let first_line = self.line;
        loop {
            let Some((part, rest)) = quoted.split_once('"') else {
                return Err(format!("line {first_line} has a quotation mark that is never closed"));
            };
            cell.push_str(part);
            match rest.strip_prefix('"') {
                Some(after_quote) => {
                    cell.push('"');
                    quoted = after_quote;
                }
                None => {
                    self.rest = rest.trim_start_matches(' ');
                    break;
                }
            }
        }

        if !self.rest.is_empty() && !self.rest.starts_with(is_end) {
            return Err(format!("line {first_line} has text after a closing quotation mark"));
        }
        Ok(text::unquote(&cell).to_owned())
    }
}

impl<'a> Iterator for Rows<'a> {
    type Item = Result<Row<'a>, String>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.is_comment() {
            let end = self.rest.find(['\r', '\n']).unwrap_or(self.rest.len());
            self.rest = &self.rest[end..];
            self.end_line();
        }
        if self.rest.is_empty() {
            return None;
        }

        let line = self.line;
        let start = self.rest;
        let mut cells = Vec::new();
        loop {
            match self.next_cell() {
                Ok(_) if cells.len() == MAX_COLUMNS => {
                    self.rest = "";
                    return Some(Err(format!("line {line} has more than {MAX_COLUMNS} columns")));
                }
                Ok(cell) => cells.push(cell),
                Err(problem) => {
                    self.rest = "";
                    return Some(Err(problem));
                }
            }
            match self.rest.strip_prefix(self.separators) {
                Some(rest) => self.rest = rest,
                None => break,
            }
        }

        let text = &start[..start.len() - self.rest.len()];
        self.line += split_lines(text).skip(1).count();
        self.end_line();
        Some(Ok(Row { line, text, cells }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(bytes: impl AsRef<[u8]>, column: Option<&str>) -> Vec<(usize, String)> {
        let entries = read(bytes.as_ref(), column, false).unwrap().entries;
        entries.into_iter().map(|entry| (entry.line, entry.value)).collect()
    }

    #[test]
    fn lists_are_read_as_people_save_them() {
        let utf16 = |text: &str| -> Vec<u8> {
            let text = format!("\u{feff}{text}");
            text.encode_utf16().flat_map(u16::to_le_bytes).collect()
        };
        let expected = [(2, "alice".to_owned()), (4, "Zoë|7".to_owned())];
        for text in [
            "# left\nalice\n\nZoë|7\n",
            "# left\r\nalice\r\n\r\nZoë|7",
            "\u{feff}# left\nalice\n \t \nZoë|7\nalice\n",
            "\n\"alice\"\n;;\n 'Zoë|7' \n",
            "\ralice,,\r\r“Zoë|7”\r",
        ] {
            assert_eq!(values(text, None), expected, "{text:?}");
            assert_eq!(values(utf16(text), None), expected, "{text:?}");
        }
        let quoted = values("\"CN=alice,OU=sales\"\n\"say \"\"hi\"\"\"\n", None);
        assert_eq!(quoted, [(1, "CN=alice,OU=sales".into()), (2, "say \"hi\"".into())]);
    }

    #[test]
    fn tables_are_read_by_the_name_of_a_column() {
        let expected = [(2, "u1".to_owned()), (3, "u2".to_owned())];
        for text in [
            "name,user_id\nJane,u1\nJohn,u2\n",
            "name;User_ID;more\r\n\"a;b\";u1;\r\nJohn;\"u2\";\r\n;;\r\n",
            "\u{feff}user_id\tname\nu1\tx\nu2\t\n",
            "user_id\nu1\nu2\n",
            "id|user_id\n1|u1\n2|u2\n",
        ] {
            assert_eq!(values(text, Some("user_id")), expected, "{text:?}");
        }
        // A title, and a cell with a line break.
        let text = "Export of May\n\nuser_id,note\nu1,\"two\nlines\"\nu2,\n";
        assert_eq!(values(text, Some("user_id")), [(4, "u1".into()), (6, "u2".into())]);
        assert_eq!(
            values("sub\nauth0|7\n\"a,b\"\n", Some("sub")),
            [(2, "auth0|7".into()), (3, "a,b".into())]
        );
    }

    #[test]
    fn json_is_read_as_providers_export_it() {
        let expected = [(2, "u1".to_owned()), (3, "108312345678901234567".to_owned())];
        for (text, column) in [
            ("[\n\"u1\",\n108312345678901234567]", None),
            ("# left in May\n[\"u1\",\n108312345678901234567]", None),
            ("```json\n[\"u1\",\n108312345678901234567]\n```\n", None),
            (
                "\u{feff}\r\n{\"ID\":\"u1\"}\r\n{\"id\":108312345678901234567}\r\n",
                Some("id"),
            ),
            (
                "[\n{\"id\":\"u\\u0031\",\"ID\":0},\n{\"id\":\"108312345678901234567\"}]",
                Some("id"),
            ),
            (
                "{\"n\":[1],\"value\":[\n{\"id\":\"u1\"}]}\n{\"value\":[{\"id\":108312345678901234567}]}",
                Some("id"),
            ),
            (
                "\n{\"a\":[{\"b/c\":\"u1\"}]}\n{\"a\":[{\"b/c\":108312345678901234567}]}",
                Some("/a/0/b~1c"),
            ),
        ] {
            assert_eq!(values(text, column), expected, "{text:?}");
        }
        assert_eq!(values("{8EAEF023}\n[7]x\n", None).len(), 2, "not JSON");
        // Auth0 repeats `user_id` in `identities`, with another value.
        let text = "{\"user_id\":\"auth0|1\"}\n{\"identities\":[{\"user_id\":\"2\"}]}\n{\"user_id\":null}\n";
        assert_eq!(lines(text, Some("user_id")), (vec![1], vec![2, 3]));
        let too_many = format!("[{}1]", "1,".repeat(MAX_VALUES));
        assert_eq!(read(too_many.as_bytes(), None, false).unwrap_err(), too_many_values());
    }

    /// The lines of the entries, and of the skipped rows.
    fn lines(text: &str, column: Option<&str>) -> (Vec<usize>, Vec<usize>) {
        let List { entries, skipped, .. } = read(text.as_bytes(), column, false).unwrap();
        (
            entries.iter().map(|entry| entry.line).collect(),
            skipped.iter().map(|note| note.line).collect(),
        )
    }

    #[test]
    fn rows_between_two_stray_quotes_are_reported() {
        let table = "id,note\nu1,\"urgent\nu2,back\nu3,monitor 27\"\nu4,\n";
        for text in [
            table.to_owned(),
            table.replace(',', "\t"),
            table.replace(',', ";").replace('\n', "\r\n"),
            table.replace('\n', "\r"),
        ] {
            assert_eq!(lines(&text, Some("id")), (vec![2, 5], vec![3, 4]), "{text:?}");
        }
        assert_eq!(lines("id\n\"u1\nu2\"\nu3\n", Some("id")), (vec![4], vec![2, 3]));
        assert_eq!(lines("\"u1\nu2\"\nu3\n", None), (vec![3], vec![1, 2]));
        let address = "id,address\nu1,\"Main St 1\nBerlin, Germany\"\nu2,\n";
        for text in [address, "address\tid\n\"Main St 1\nBerlin\"\tu1\n\tu2\n"] {
            assert_eq!(lines(text, Some("id")), (vec![2, 4], vec![]), "{text:?}");
        }
    }

    #[test]
    fn a_cell_that_begins_with_a_hash_is_data() {
        let text = "# May\ndepartment,user_id\n#N/A,ben\n#4712,eve\n#,zoe\n";
        let expected = [(3, "ben".into()), (4, "eve".into()), (5, "zoe".into())];
        assert_eq!(values(text, Some("user_id")), expected);
        assert_eq!(values("user_id\n#4712\n", Some("user_id")), [(2, "#4712".into())]);
    }

    #[test]
    fn a_few_intact_ids_of_a_long_list_may_look_rounded() {
        let ids = |rounded: usize| -> String {
            let id = |n| {
                if n < rounded {
                    format!("{}000000\n", 108_312_345_678_901_u64 + n as u64)
                } else {
                    format!("{}234567\n", 108_312_345_678_901_u64 + n as u64)
                }
            };
            (0..100).map(id).collect()
        };
        let counts = |text: &str, exact| {
            let list = read(text.as_bytes(), None, exact).unwrap();
            (list.entries.len(), list.rounded.len(), list.warnings.len())
        };
        assert_eq!(counts(&ids(5), false), (100, 0, 5));
        assert_eq!(counts(&ids(6), false), (100, 6, 0));
        assert_eq!(counts(&ids(6), true), (100, 0, 0));
        assert_eq!(counts("108312345678901000000\n", false), (1, 1, 0));
        assert_eq!(counts("123456789012345000\n223456789012345000\n", false), (2, 0, 2));
    }

    #[test]
    fn a_row_without_an_id_is_skipped() {
        let long = format!("a\n{}", "x".repeat(1025));
        for (text, column, reason) in [
            ("a\nb,c\n", None, "has several columns"),
            ("a\neyJhbGciOiJ9.e30.x\n", None, "is a token"),
            ("a\n1.08312E+20\n", None, "is a number that a spreadsheet has rounded"),
            (&long, None, "is longer than 1,024 bytes"),
            (
                "sub,name\na,b,c\nd,e\n",
                Some("sub"),
                "has more columns than the header",
            ),
            (
                "name,sub,note\nMiller, Ann,u-1,\nd,e,\n",
                Some("sub"),
                "has more columns",
            ),
            ("sub,name\n,c\nd,e\n", Some("sub"), "has no value in the column"),
        ] {
            let List { entries, skipped, .. } = read(text.as_bytes(), column, false).unwrap();
            assert_eq!((entries.len(), skipped.len(), skipped[0].line), (1, 1, 2), "{text:?}");
            assert!(skipped[0].reason.contains(reason), "{text:?}: {skipped:?}");
        }
    }

    #[test]
    fn errors_name_the_line_and_the_cause() {
        for (text, column, problem) in [
            ("a,b\nc,d\n", None, "line 1 has several columns"),
            ("a\n\"b\nc\n", None, "line 2 has a quotation mark that is never closed"),
            ("\"a\"b\n", None, "line 1 has text after a closing quotation mark"),
            (
                "{\"sub\":\"a\"}\n",
                None,
                "the JSON contains objects: select the member",
            ),
            ("{\"sub\":\"a\"}\n{\"sub\":\n", Some("sub"), "line 3 is not valid JSON"),
            (
                r#"[{"id":1,"name":"a"}]"#,
                Some("sub"),
                "the first object has: id, name",
            ),
            (r#"{"a":[{"id":1}],"b":[{"id":2}]}"#, Some("id"), "several JSON arrays"),
            (
                "name,id\na,1\n",
                Some("sub"),
                "there is no column \"sub\"; line 1 has: name, id",
            ),
            ("a\nb\n", Some("sub"), "the first row must contain the names"),
            ("sub,sub\na,b\n", Some("sub"), "line 1 names the column twice"),
        ] {
            let found = read(text.as_bytes(), column, false).unwrap_err();
            assert!(found.contains(problem), "{text:?}: {found}");
        }
        let latin = read(b"alice\nZo\xeb\n", None, false).unwrap_err();
        assert!(latin.contains("line 2 is not text"), "{latin}");
        assert!(latin.contains("CSV UTF-8"), "{latin}");
    }
}
