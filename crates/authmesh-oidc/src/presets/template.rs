//! Templates: strings with parameters in braces, such as `https://{tenant}/`.

use std::collections::BTreeMap;

/// Replaces each `{name}` with its value. Returns `None` if a value is missing or a brace is unmatched.
pub(super) fn fill(template: &str, values: &BTreeMap<String, String>) -> Option<String> {
    let mut out = String::with_capacity(template.len() + 64);
    let mut rest = template;
    while let Split::Parameter {
        literal,
        name,
        remainder,
    } = split(rest)?
    {
        let value = values.get(name)?;
        // A value that is a URL has its own scheme.
        out.push_str(
            literal
                .strip_suffix("https://")
                .filter(|_| value.contains("://"))
                .unwrap_or(literal),
        );
        out.push_str(value);
        rest = remainder;
    }
    out.push_str(rest);
    Some(out)
}

/// Extracts the parameter values from `text`: the inverse of [`fill`]. A value ends at the first occurrence of the
/// literal after it, so two parameters must be separated by a character that neither can contain.
pub(super) fn extract(template: &str, text: &str) -> Option<BTreeMap<String, String>> {
    let mut values = BTreeMap::new();
    let mut template = template;
    let mut text = text;
    while let Split::Parameter {
        literal,
        name,
        remainder,
    } = split(template)?
    {
        text = text.strip_prefix(literal)?;
        let delimiter = remainder.split('{').next().unwrap_or_default();
        let end = match delimiter {
            "" => text.len(),
            delimiter => text.find(delimiter)?,
        };
        let value = text[..end].to_owned();
        if *values.entry(name.to_owned()).or_insert_with(|| value.clone()) != value {
            return None;
        }
        text = &text[end..];
        template = remainder;
    }
    (template == text).then_some(values)
}

enum Split<'a> {
    /// The first parameter's name, between the text before it and the text after it.
    Parameter {
        literal: &'a str,
        name: &'a str,
        remainder: &'a str,
    },
    NoParameter,
}

/// `None` if a brace is unmatched.
fn split(template: &str) -> Option<Split<'_>> {
    let Some((literal, rest)) = template.split_once('{') else {
        return (!template.contains('}')).then_some(Split::NoParameter);
    };
    let (name, remainder) = rest.split_once('}')?;
    let is_valid = !literal.contains('}') && !name.contains('{') && !name.is_empty();
    is_valid.then_some(Split::Parameter {
        literal,
        name,
        remainder,
    })
}

#[cfg(test)]
mod tests {

    use super::*;

    fn values(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect()
    }

    #[test]
    fn extract_is_the_inverse_of_fill() {
        for (template, pairs, text) in [
            ("https://x/{a}/v2", &[("a", "1")][..], "https://x/1/v2"),
            ("https://x/{a}", &[("a", "1")], "https://x/1"),
            ("https://{a}.x/{b}/", &[("a", "1"), ("b", "2")], "https://1.x/2/"),
            ("{a}-{a}", &[("a", "1")], "1-1"),
            ("none", &[], "none"),
        ] {
            assert_eq!(fill(template, &values(pairs)).unwrap(), text);
            assert_eq!(extract(template, text).unwrap(), values(pairs));
        }
    }

    #[test]
    fn text_that_does_not_match_is_refused() {
        for (template, text) in [
            ("https://x/{a}/v2", "https://x/1/v1"),
            ("https://x/{a}/v2", "https://x/1/v2/"),
            ("https://x/{a}/v2", "https://y/1/v2"),
            ("https://x/{a}/v2", "https://x/1"),
            ("{a}-{a}", "1-2"),
            ("none", "other"),
        ] {
            assert_eq!(extract(template, text), None, "{template} {text}");
        }
    }

    #[test]
    fn an_unmatched_brace_or_unknown_name_is_refused() {
        for template in ["{", "}", "a{b", "a}b", "{}", "{a{b}}", "{a}}", "{b}"] {
            assert_eq!(fill(template, &values(&[("a", "1")])), None, "{template}");
        }
    }
}
