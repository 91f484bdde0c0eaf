//! Compact storage for a verdict's claims: the original JSON, and a table with the positions of the parsed values.
//! A string for each value would need 16 bytes and an allocation, and parsing on each access would take microseconds.
//!
//! ```text
//! one string:  claims | values that are not literally in the claims | table
//! table:       subject, client, session, jwt_id, email: each is 0 if absent, or else (start + 1, length)
//!              audiences, scopes: each is a count, then (start, length) for each element
//! number:      6 bits per byte, the lowest first; bit 6: more follow. So the table is ASCII, and the string is UTF-8.
//! ```

/// Packing searches the JSON for each value. To bound its time, it stops searching after this many failed searches, and
/// copies the remaining values.
const MAX_FAILED_SEARCHES: u32 = 32;

/// Optional claims, in the order of the table.
pub(super) enum StringClaim {
    Subject,
    Client,
    Session,
    JwtId,
    Email,
}

/// The number of variants of [`StringClaim`].
const STRING_CLAIMS: usize = 5;

/// Claims that are lists, in the order of the table.
pub(super) enum ListClaim {
    Audiences,
    Scopes,
}

/// The original and the parsed claims, in one allocation.
pub(super) struct PackedClaims {
    data: Box<str>,
    /// Byte offsets into `data`.
    claims_end: u32,
    table_start: u32,
}

impl PackedClaims {
    /// `None`: the claims are not UTF-8, or too long.
    pub(super) fn pack(claims: &[u8], strings: [Option<&str>; STRING_CLAIMS], lists: [&[Box<str>]; 2]) -> Option<Self> {
        let mut packer = Packer::new(std::str::from_utf8(claims).ok()?);
        for value in strings {
            match value {
                None => packer.push_number(0),
                Some(text) => packer.push_string(text, 1),
            }
        }
        for list in lists {
            packer.push_number(list.len());
            for text in list {
                packer.push_string(text, 0);
            }
        }
        let table_start = packer.data.len();
        packer.data.push_str(&packer.table);
        // Every offset fits into a `u32` if the total length does.
        u32::try_from(packer.data.len()).ok()?;
        Some(Self {
            // Copied, because allocators do not release memory when a block shrinks by less than half.
            data: Box::from(packer.data.as_str()),
            claims_end: claims.len() as u32,
            table_start: table_start as u32,
        })
    }

    pub(super) fn claims(&self) -> &[u8] {
        self.data.as_bytes().get(..self.claims_end as usize).unwrap_or_default()
    }

    pub(super) fn string(&self, claim: StringClaim) -> Option<&str> {
        let mut reader = self.table_after(claim as usize);
        let start = reader.read_number().checked_sub(1)?;
        Some(self.slice(start, reader.read_number()))
    }

    pub(super) fn list(&self, list: ListClaim) -> ListIter<'_> {
        let mut reader = self.table_after(STRING_CLAIMS);
        // Skip the earlier lists. Each element has two numbers.
        for _ in 0..list as usize {
            for _ in 0..2 * reader.read_number() {
                reader.read_number();
            }
        }
        let remaining = reader.read_number();
        ListIter {
            packed: self,
            reader,
            remaining,
        }
    }

    /// The size of the allocation.
    pub(super) fn bytes(&self) -> usize {
        self.data.len()
    }

    /// A reader that is positioned after the first `count` optional claims.
    fn table_after(&self, count: usize) -> TableReader<'_> {
        let mut reader = TableReader(
            self.data
                .as_bytes()
                .get(self.table_start as usize..)
                .unwrap_or_default(),
        );
        for _ in 0..count {
            if reader.read_number() > 0 {
                reader.read_number();
            }
        }
        reader
    }

    fn slice(&self, start: usize, length: usize) -> &str {
        self.data.get(start..start + length).unwrap_or_default()
    }
}

/// Reads the variable-length numbers of the table.
#[derive(Clone)]
struct TableReader<'a>(&'a [u8]);

impl TableReader<'_> {
    #[inline]
    fn read_number(&mut self) -> usize {
        let mut number = 0;
        let mut shift = 0;
        while let Some((byte, rest)) = self.0.split_first() {
            self.0 = rest;
            number |= usize::from(byte & 0x3f) << shift;
            if byte & 0x40 == 0 {
                break;
            }
            shift += 6;
        }
        number
    }
}

pub(super) struct ListIter<'a> {
    packed: &'a PackedClaims,
    reader: TableReader<'a>,
    remaining: usize,
}

impl<'a> Iterator for ListIter<'a> {
    type Item = &'a str;

    fn next(&mut self) -> Option<&'a str> {
        self.remaining = self.remaining.checked_sub(1)?;
        let start = self.reader.read_number();
        Some(self.packed.slice(start, self.reader.read_number()))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.remaining, Some(self.remaining))
    }
}

impl ExactSizeIterator for ListIter<'_> {}

struct Packer {
    data: String,
    table: String,
    /// The end of the last value that was found. The next value probably follows it.
    cursor: usize,
    failed_searches: u32,
}

impl Packer {
    fn new(claims: &str) -> Self {
        Self {
            data: claims.to_owned(),
            table: String::new(),
            cursor: 0,
            failed_searches: 0,
        }
    }

    fn push_number(&mut self, mut number: usize) {
        while number >= 0x40 {
            self.table.push(char::from(0x40 | (number & 0x3f) as u8));
            number >>= 6;
        }
        self.table.push(char::from(number as u8));
    }

    /// Adds (start + `start_bias`, length) of `text` to the table. Appends a copy of `text` if `data` lacks it.
    fn push_string(&mut self, text: &str, start_bias: usize) {
        let start = self.find(text).unwrap_or_else(|| {
            self.data.push_str(text);
            self.data.len() - text.len()
        });
        self.push_number(start + start_bias);
        self.push_number(text.len());
    }

    fn find(&mut self, text: &str) -> Option<usize> {
        for from in [self.cursor, 0] {
            if self.failed_searches == MAX_FAILED_SEARCHES {
                return None;
            }
            if let Some(at) = self.data.get(from..)?.find(text) {
                self.cursor = from + at + text.len();
                return Some(from + at);
            }
            self.failed_searches += 1;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::option;
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    fn written() -> impl Strategy<Value = String> {
        // Escapes, other scripts, the empty text, and texts that contain each other.
        prop_oneof!["[ab\"\\\\/\u{e9}\u{1f511}\n\u{0} ]{0,6}", "[a-c]{0,3}", any::<String>()]
    }

    fn boxed(texts: &[String]) -> Vec<Box<str>> {
        texts.iter().map(|text| text.as_str().into()).collect()
    }

    /// The same JSON with escaped letters.
    fn escaped(json: &str) -> String {
        let escape = |c: char| match c {
            'a'..='c' => format!("\\u{:04x}", c as u32),
            c => c.to_string(),
        };
        json.chars().map(escape).collect()
    }

    proptest! {
        #[test]
        fn packed_text_reads_as_the_claims_do(
            names in vec(option::of(written()), STRING_CLAIMS),
            audiences in vec(written(), 0..5),
            scopes in vec(written(), 0..100),
            other in written(),
            before in prop_oneof![0..100_usize, 4_000..10_000_usize],
            is_escaped: bool,
        ) {
            let values: Vec<Value> = names.iter().map(|name| json!(name)).collect();
            let json = json!([values, format!("{}{other}", "z".repeat(before)), audiences, scopes]).to_string();
            let json = if is_escaped { escaped(&json) } else { json };
            let as_read: (Vec<Option<String>>, String, Vec<String>, Vec<String>) = serde_json::from_str(&json).unwrap();
            let texts = std::array::from_fn(|n| as_read.0[n].as_deref());
            let text = PackedClaims::pack(json.as_bytes(), texts, [&boxed(&as_read.2), &boxed(&as_read.3)]).unwrap();

            prop_assert_eq!(text.claims(), json.as_bytes());
            use StringClaim::{Client, Email, JwtId, Session, Subject};
            let read = [Subject, Client, Session, JwtId, Email];
            prop_assert_eq!(read.map(|name| text.string(name).map(str::to_owned)).to_vec(), names);
            for (list, expected) in [(ListClaim::Audiences, audiences), (ListClaim::Scopes, scopes)] {
                let read = text.list(list);
                prop_assert_eq!(read.len(), expected.len());
                prop_assert_eq!(read.collect::<Vec<_>>(), expected);
            }
        }
    }

    #[test]
    fn text_in_the_claims_is_not_copied() {
        let claims = br#"{"sub":"alice","aud":["orders","billing"],"scope":"orders:read orders:write"}"#;
        let lists = [
            boxed(&["orders".into(), "billing".into()]),
            boxed(&["orders:read".into(), "orders:write".into()]),
        ];
        let text = PackedClaims::pack(claims, [Some("alice"), None, None, None, None], [&lists[0], &lists[1]]).unwrap();
        assert_eq!(text.table_start as usize, claims.len());
        // Each text has two numbers of one or two bytes. Each missing text and each count has one.
        let table = text.bytes() - claims.len();
        assert!(table <= 5 * 3 + 4 + 2, "{table}");
    }

    #[test]
    fn a_token_cannot_make_packing_slow() {
        // None of them can be found.
        let scopes: Vec<Box<str>> = (0..5_000).map(|n| format!("\n{n}").into()).collect();
        let claims = json!({ "scp": scopes }).to_string();
        let mut packer = Packer::new(&claims);
        for scope in &scopes {
            packer.push_string(scope, 0);
        }
        assert_eq!(packer.failed_searches, MAX_FAILED_SEARCHES);
    }

    #[test]
    fn claims_must_be_utf_8() {
        assert!(PackedClaims::pack(b"\xff", [None; STRING_CLAIMS], [&[], &[]]).is_none());
    }
}
