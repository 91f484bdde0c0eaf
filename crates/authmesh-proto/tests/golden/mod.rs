//! Golden vectors: the bytes on the wire and in storage. All are of version 1, but for those of `extended`.
//!
//! Each test compares what the crate encodes with the bytes written here, and then reads these bytes with [`reader`],
//! which shares no code with the crate. So the format cannot change by accident, and bincode can be replaced by a few
//! lines. `docs/design/protocol` describes the same formats.
mod extended;
mod gossip;
mod keys;
mod plain;
mod reader;
mod sealed;
mod values;

/// Parses hexadecimal digits and ignores white space.
fn hex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text
        .chars()
        .filter(|c| !c.is_whitespace())
        .map(|c| c.to_digit(16).expect("a hexadecimal digit") as u8)
        .collect();
    let (pairs, rest) = digits.as_chunks::<2>();
    assert!(rest.is_empty(), "an even number of digits");
    pairs.iter().map(|[high, low]| high << 4 | low).collect()
}

/// Compares bytes with a vector. On failure it shows them in the same notation.
#[track_caller]
fn assert_bytes(actual: &[u8], golden: &str) {
    let written: String = actual.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(actual, hex(golden), "the bytes are now\n{written}");
}

/// Ascending bytes, so that a reversed order is noticed.
const fn seq<const N: usize>(first: u8) -> [u8; N] {
    let mut bytes = [0; N];
    let mut at = 0;
    while at < N {
        bytes[at] = first.wrapping_add(at as u8);
        at += 1;
    }
    bytes
}
