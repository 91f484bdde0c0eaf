//! Tests that both Helms refuse invalid values with helpful errors.

use super::cases::{refused, rendered};

#[test]
fn invalid_values_have_helpful_errors() {
    let cases = refused();
    let refusals = &rendered().refusals;
    assert_eq!(refusals.len(), cases.len());
    let mut wrong = Vec::new();
    for ((values, words), errors) in cases.iter().zip(refusals) {
        for (helm, error) in errors {
            let Some(error) = error else {
                wrong.push(format!("{helm} accepts {values}"));
                continue;
            };
            if !words.iter().all(|word| error.contains(word)) {
                wrong.push(format!("the error of {helm} about {values} is unclear: {error}"));
            }
            if error.contains("s3cret") {
                wrong.push(format!("the error of {helm} contains a secret: {error}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
