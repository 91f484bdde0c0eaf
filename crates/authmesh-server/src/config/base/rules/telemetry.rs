//! Rules for the section `[telemetry]`.

use super::{ValidationResult, check_length, printable, url};

/// The base URL of an OpenTelemetry collector.
pub(crate) fn collector(text: &str) -> ValidationResult {
    url(text)?;
    if text.contains('?') || text.ends_with("/v1/traces") || text.ends_with("/v1/metrics") {
        return Err(
            "has a query or the path of a signal: write the base URL, as in \"http://otel-collector:4318\"".into(),
        );
    }
    if text.contains('@') {
        return Err("has credentials: set OTEL_EXPORTER_OTLP_HEADERS instead".into());
    }
    Ok(())
}

/// Text that telemetry systems display.
pub(crate) fn label(text: &str) -> ValidationResult {
    check_length(text, 256)?;
    printable(text)
}

/// A name and a value, separated by `=`.
pub(crate) fn attribute(text: &str) -> ValidationResult {
    label(text)?;
    match text.split_once('=') {
        Some((name, value)) if !name.trim().is_empty() && !value.is_empty() => Ok(()),
        _ => Err("is not an attribute: write it as in \"deployment.environment.name=prod\"".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::assert_rule;

    #[test]
    fn collectors_are_base_urls_without_credentials() {
        assert_rule(
            collector,
            &["http://127.0.0.1:4318", "https://otel.example.com/otlp"],
            &[
                ("otel:4318", "https://"),
                ("http://otel:4318/v1/traces", "write the base"),
                ("http://otel:4318?x=1", "write the base"),
                ("ftp://otel", "https://"),
            ],
        );
    }

    #[test]
    fn attributes_have_a_name_and_a_value() {
        assert_rule(
            attribute,
            &["deployment.environment.name=prod", "a=b=c"],
            &[
                ("prod", "write it as"),
                ("=prod", "write it as"),
                ("a=", "write it as"),
                (" a=b", "space"),
            ],
        );
    }
}
