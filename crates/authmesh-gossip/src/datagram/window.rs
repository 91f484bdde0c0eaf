//! The sliding window that detects replayed datagrams of one sender, by their sequence numbers.

/// How far a sequence number may lag behind the highest one.
pub(crate) const WINDOW: u64 = 1024;

const WORDS: usize = (WINDOW / 64) as usize;

/// The highest accepted sequence number, and which of the last [`WINDOW`] were accepted.
#[derive(Debug, Clone)]
pub(crate) struct Window {
    highest: u64,
    /// One bit for each sequence number, at index `sequence % WINDOW`.
    bitmap: [u64; WORDS],
}

impl Window {
    /// Creates a window in which `sequence` is already accepted.
    pub(crate) fn starting_at(sequence: u64) -> Self {
        let mut window = Self {
            highest: sequence,
            bitmap: [0; WORDS],
        };
        window.set(sequence);
        window
    }

    const fn word_and_mask(sequence: u64) -> (usize, u64) {
        let bit = sequence % WINDOW;
        ((bit / 64) as usize, 1 << (bit % 64))
    }

    fn set(&mut self, sequence: u64) {
        let (word, bit) = Self::word_and_mask(sequence);
        self.bitmap[word] |= bit;
    }

    /// Records a sequence number. Returns `false` if it is a duplicate, or too old to tell.
    pub(crate) fn accept(&mut self, sequence: u64) -> bool {
        if sequence > self.highest {
            if sequence - self.highest >= WINDOW {
                self.bitmap = [0; WORDS];
            } else {
                for skipped in self.highest + 1..sequence {
                    let (word, bit) = Self::word_and_mask(skipped);
                    self.bitmap[word] &= !bit;
                }
            }
            self.highest = sequence;
        } else {
            let (word, bit) = Self::word_and_mask(sequence);
            if self.highest - sequence >= WINDOW || self.bitmap[word] & bit != 0 {
                return false;
            }
        }
        self.set(sequence);
        true
    }
}
