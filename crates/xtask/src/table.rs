//! Aligned text tables.

use comfy_table::{CellAlignment, Table, presets};

/// A table without borders. `numbers` are the indexes of the columns that are aligned to the right.
pub(crate) fn new(titles: &[&str], numbers: &[usize]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(titles);
    for (index, column) in table.column_iter_mut().enumerate() {
        column.set_padding((2, 0));
        if numbers.contains(&index) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table
}
