//! Suggestions for misspelled names.

/// Longer names are not compared, because the cost grows with the product of the lengths.
const MAX_NAME_BYTES: usize = 80;

/// The most similar candidate, if it is close enough to be a typing error. The first candidate wins a tie.
pub(crate) fn nearest<'a>(name: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    if name.len() > MAX_NAME_BYTES {
        return None;
    }
    let name = name.to_ascii_lowercase();
    // Allow one error per three characters. Shorter names would be similar to everything.
    let limit = name.chars().count() / 3;
    candidates
        .into_iter()
        .filter(|candidate| candidate.len() <= MAX_NAME_BYTES)
        .map(|candidate| (strsim::osa_distance(&name, &candidate.to_ascii_lowercase()), candidate))
        .filter(|(distance, _)| *distance <= limit)
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_similar_names_are_suggested() {
        assert_eq!(nearest("lisen", ["drain", "listen"]), Some("listen"));
        assert_eq!(nearest("drian", ["drain", "listen"]), Some("drain"));
        assert_eq!(nearest("colour", ["drain", "listen"]), None);
        assert_eq!(nearest("x", ["y"]), None);
        assert_eq!(nearest(&"l".repeat(10_000), ["listen"]), None);
    }
}
