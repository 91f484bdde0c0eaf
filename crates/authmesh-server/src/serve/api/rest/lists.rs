//! Parses the lists in requests only up to their limits. A parsed entry can be hundreds of times as large as its JSON.

use std::fmt;

use schemars::JsonSchema;
use serde::de::{IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

// Holds at most `MAX + 1` entries, and omits the rest. The handler must reject a list that is longer than `MAX`, which
// it does with the error of its own API. A doc comment would become part of the OpenAPI document.
#[derive(JsonSchema)]
#[schemars(inline)]
pub(crate) struct CappedList<T, const MAX: usize>(pub(crate) Vec<T>);

/// Parses a field as a [`CappedList`], for serde's `deserialize_with`.
pub(crate) fn capped<'de, const MAX: usize, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    CappedList::<T, MAX>::deserialize(deserializer).map(|list| list.0)
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Deserialize<'de> for CappedList<T, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self(Vec::new()))
    }
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for CappedList<T, MAX> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut entries: A) -> Result<Self, A::Error> {
        while let Some(entry) = entries.next_element()? {
            self.0.push(entry);
            if self.0.len() > MAX {
                IgnoredAny.visit_seq(entries)?;
                break;
            }
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use authmesh_core::jose::json::deserialize;

    use super::*;

    #[test]
    fn parsing_stops_one_entry_after_the_limit() {
        for (json, expected) in [
            ("[]", Some(&[][..])),
            ("[1,2]", Some(&[1, 2])),
            ("[1,2,3]", Some(&[1, 2, 3])),
            (r#"[1,2,3,4,"not a number"]"#, Some(&[1, 2, 3])),
            (r#"[1,"not a number"]"#, None),
            ("{}", None),
        ] {
            let list = deserialize::<CappedList<u8, 2>>(json.as_bytes()).ok();
            assert_eq!(list.map(|list| list.0).as_deref(), expected, "{json}");
        }
    }
}
