//! Markdown tables.

/// Returns nothing without rows.
pub(super) fn table(header: &[impl AsRef<str>], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let body: String = rows.into_iter().map(|row| line(&row)).collect();
    if body.is_empty() {
        return body;
    }
    format!("{}{}{body}", line(header), line(&vec!["---"; header.len()]))
}

/// A paragraph and the table that it explains. Returns nothing for an empty table.
pub(super) fn introduce(text: &str, table: &str) -> String {
    if table.is_empty() {
        return String::new();
    }
    format!("\n{text}\n\n{table}")
}

pub(super) fn bold_if(is_bold: bool, text: String) -> String {
    if is_bold { format!("**{text}**") } else { text }
}

pub(super) fn format_duration(time: std::time::Duration) -> String {
    match time.as_secs_f64() {
        seconds @ ..1.0 => format!("{:.0} ms", seconds * 1e3),
        seconds => format!("{seconds:.1} s"),
    }
}

fn line(cells: &[impl AsRef<str>]) -> String {
    let escape = |cell: &str| cell.replace('|', "\\|").replace('\n', " ");
    let cells: Vec<String> = cells.iter().map(|cell| escape(cell.as_ref())).collect();
    format!("| {} |\n", cells.join(" | "))
}
