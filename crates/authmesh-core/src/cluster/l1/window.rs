//! Keeps the newest rows before they are offered to mini-moka.
//!
//! A full mini-moka admits only a row that was requested more often than its victims. Without the window, a new value
//! would be gone before its first reader arrives (G. Einziger et al., "TinyLFU", 2017, where it is called W-TinyLFU).

use std::collections::BTreeMap;

/// Rows by their serial number, each with its weight.
pub(super) struct Window<T> {
    rows: BTreeMap<u64, (T, u64)>,
    bytes: u64,
    limit: u64,
}

impl<T> Window<T> {
    pub(super) const fn new(limit: u64) -> Self {
        Self {
            rows: BTreeMap::new(),
            bytes: 0,
            limit,
        }
    }

    /// Returns the rows that leave the window. One that is larger than the window leaves alone.
    pub(super) fn push(&mut self, serial: u64, weight: u64, row: T) -> Vec<T> {
        if weight > self.limit {
            return vec![row];
        }
        self.rows.insert(serial, (row, weight));
        self.bytes += weight;

        let mut leaving = Vec::new();
        while self.bytes > self.limit
            && let Some((_, (oldest, weight))) = self.rows.pop_first()
        {
            self.bytes -= weight;
            leaving.push(oldest);
        }
        leaving
    }

    pub(super) fn remove(&mut self, serial: u64) -> Option<T> {
        let (row, weight) = self.rows.remove(&serial)?;
        self.bytes -= weight;
        Some(row)
    }
}
