//! The most frequent keys of a stream, in a fixed number of rows: Space-Saving (Metwally, Agrawal and El Abbadi, 2005).

pub(super) const MAX_ROWS: usize = 64;

#[derive(Debug, Clone)]
struct CountedKey<K, T> {
    key: K,
    /// An upper bound for the key's occurrences before it got this row.
    prior_count: u64,
    /// The key's occurrences since it got this row.
    count: u64,
    /// The caller's data about the key.
    data: T,
}

/// A key whose share of the stream exceeds 1/[`MAX_ROWS`] always has a row.
#[derive(Debug, Clone)]
pub(super) struct TopKeys<K, T>(Vec<CountedKey<K, T>>);

impl<K, T> Default for TopKeys<K, T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<K, T: Default> TopKeys<K, T> {
    /// Counts the key that matches `is_key`, and returns its data. If all rows are taken, a new key evicts the rarest.
    pub(super) fn count(&mut self, is_key: impl Fn(&K) -> bool, new_key: impl FnOnce() -> K) -> Option<&mut T> {
        let index = match self.0.iter().position(|row| is_key(&row.key)) {
            Some(index) => index,
            None => {
                let mut new_row = CountedKey {
                    key: new_key(),
                    prior_count: 0,
                    count: 0,
                    data: T::default(),
                };
                if self.0.len() < MAX_ROWS {
                    self.0.push(new_row);
                    self.0.len() - 1
                } else {
                    let (index, rarest) = self
                        .0
                        .iter_mut()
                        .enumerate()
                        .min_by_key(|(_, row)| row.prior_count + row.count)?;
                    new_row.prior_count = rarest.prior_count + rarest.count;
                    *rarest = new_row;
                    index
                }
            }
        };
        let row = self.0.get_mut(index)?;
        row.count += 1;
        Some(&mut row.data)
    }

    pub(super) fn find(&mut self, is_key: impl Fn(&K) -> bool) -> Option<&mut T> {
        let row = self.0.iter_mut().find(|row| is_key(&row.key))?;
        Some(&mut row.data)
    }

    /// Each key with a lower bound of its count, and its data.
    pub(super) fn rows(&self) -> impl Iterator<Item = (&K, u64, &T)> {
        self.0.iter().map(|row| (&row.key, row.count, &row.data))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frequent_key_is_found_among_any_number_of_others() {
        let mut heaviest = TopKeys::<usize, ()>::default();
        for n in 0..100_000 {
            let key = if n % 20 == 0 { 7 } else { 1000 + n };
            heaviest.count(|own| *own == key, || key);
        }
        let first = heaviest.rows().max_by_key(|(_, count, _)| *count).unwrap();
        assert_eq!((*first.0, first.1), (7, 5_000));
        assert_eq!(heaviest.rows().count(), MAX_ROWS);
    }
}
