//! The strict JSON parser accepts exactly the documents that a plain serde visitor accepts, with the same value.
#![cfg_attr(fuzzing, no_main)]

use std::fmt;

use authmesh_fuzz::seeds::literals;
use authmesh_jose::json::{self, MAX_DEPTH};
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

authmesh_fuzz::target!(check, seeds);

fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = literals(include_str!("../../../crates/authmesh-jose/src/json.rs"));
    seeds.push([[b'['; MAX_DEPTH], [b']'; MAX_DEPTH]].concat());
    seeds
}

fn check(input: &[u8]) {
    let expected = serde_json::from_slice(input).ok().map(|StrictValue(value)| value);
    assert_eq!(
        json::parse(input).ok(),
        expected.filter(|value| depth(value) <= MAX_DEPTH)
    );
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(elements) => 1 + elements.iter().map(depth).max().unwrap_or(0),
        Value::Object(members) => 1 + members.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

/// A value without repeated or reserved member names.
struct StrictValue(Value);

impl<'de> Deserialize<'de> for StrictValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(StrictVisitor).map(Self)
    }
}

struct StrictVisitor;

macro_rules! visit_scalars {
    ($($method:ident: $type:ty),*) => {$(
        fn $method<E>(self, value: $type) -> Result<Value, E> {
            Ok(value.into())
        }
    )*};
}

impl<'de> Visitor<'de> for StrictVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    visit_scalars!(visit_bool: bool, visit_i64: i64, visit_u64: u64, visit_f64: f64, visit_str: &str);

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Value, A::Error> {
        let mut array = Vec::new();
        while let Some(StrictValue(element)) = elements.next_element()? {
            array.push(element);
        }
        Ok(array.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Value, A::Error> {
        let mut object = Map::new();
        while let Some((name, StrictValue(value))) = members.next_entry::<String, _>()? {
            if name.starts_with("$serde_json::private::") || object.insert(name, value).is_some() {
                return Err(Error::custom("a reserved or repeated name"));
            }
        }
        Ok(object.into())
    }
}
