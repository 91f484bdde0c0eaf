//! Takes seeds from the ordinary tests, so that each new test case is also a seed.

use std::path::PathBuf;
use std::{env, fs};

use regex_lite::Regex;

/// Writes seeds into libFuzzer's corpus, which is the first folder among the arguments.
pub fn add_to_corpus(seeds: fn() -> Vec<Vec<u8>>) {
    // A run that repeats one input has no corpus.
    if let Some(corpus) = env::args_os().skip(1).map(PathBuf::from).find(|path| path.is_dir()) {
        for (number, seed) in seeds().iter().enumerate() {
            fs::write(corpus.join(format!("seed-{number}")), seed).expect("the corpus is writable");
        }
    }
}

/// The string literals of a Rust file. Escapes that JSON does not have stay as they are.
pub fn literals(source: &str) -> Vec<Vec<u8>> {
    let pattern = Regex::new(r##"(?s)//[^\n]*|'"'|r#"(?<raw>.*?)"#|"(?<escaped>(?:[^"\\]|\\.)*)""##).unwrap();
    let texts = pattern.captures_iter(source).filter_map(|literal| {
        let content = literal.name("raw").or(literal.name("escaped"))?;
        Some(serde_json::from_str(&literal[0]).unwrap_or_else(|_| content.as_str().to_owned()))
    });
    texts.map(String::into_bytes).collect()
}

/// The decoded hexadecimal literals of a Rust file.
pub fn golden_vectors(source: &str) -> Vec<Vec<u8>> {
    let decode = |mut digits: Vec<u8>| {
        digits.retain(|byte| !byte.is_ascii_whitespace());
        hex::decode(digits).ok()
    };
    literals(source).into_iter().filter_map(decode).collect()
}
