//! The environment variables of OpenTelemetry's specification (sdk-environment-variables.md and protocol/exporter.md).
//!
//! OpenTelemetry's SDK reads most of them. This module reads those that decide whether and where to export. It also
//! reads those that the SDK reads differently from the specification, or ignores without a warning. Unknown values
//! cause a warning and are ignored.

use std::cell::RefCell;
use std::collections::HashMap;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use authmesh_core::internal::text;
use http::Uri;
use opentelemetry_otlp::OTEL_EXPORTER_OTLP_TIMEOUT_DEFAULT;
use opentelemetry_sdk::trace::Sampler;
use percent_encoding::percent_decode_str;

/// OpenTelemetry's term for a kind of telemetry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Signal {
    Traces,
    Metrics,
    Logs,
}

impl Signal {
    const fn name(self) -> &'static str {
        match self {
            Self::Traces => "TRACES",
            Self::Metrics => "METRICS",
            Self::Logs => "LOGS",
        }
    }

    pub(super) fn endpoint_at(self, base: &str) -> String {
        let path = match self {
            Self::Traces => "v1/traces",
            Self::Metrics => "v1/metrics",
            Self::Logs => "v1/logs",
        };
        format!("{}/{path}", base.trim_end_matches('/'))
    }
}

pub(super) struct Variables<E> {
    /// Reads an environment variable.
    env: E,
    warnings: RefCell<Vec<String>>,
}

impl<E: Fn(&str) -> Option<String>> Variables<E> {
    pub(super) const fn new(env: E) -> Self {
        Self {
            env,
            warnings: RefCell::new(Vec::new()),
        }
    }

    pub(super) fn into_warnings(self) -> Vec<String> {
        self.warnings.into_inner()
    }

    /// The value without surrounding spaces and quotation marks. `None` if it is unset or empty.
    fn get(&self, name: &str) -> Option<String> {
        let value = (self.env)(name)?;
        Some(text::unquote(&value).to_owned()).filter(|value| !value.is_empty())
    }

    /// Returns the name and value of the signal's own variable, or else of the general variable.
    fn get_for_signal(&self, signal: Signal, suffix: &str) -> Option<(String, String)> {
        let names = [
            format!("OTEL_EXPORTER_OTLP_{}_{suffix}", signal.name()),
            format!("OTEL_EXPORTER_OTLP_{suffix}"),
        ];
        names
            .into_iter()
            .find_map(|name| self.get(&name).map(|value| (name, value)))
    }

    fn warn_unsupported(&self, name: &str, value: &str, advice: &str) {
        self.warn(format!("{name} is {value:?}, which is not supported: {advice}"));
    }

    pub(super) fn warn(&self, warning: String) {
        let mut warnings = self.warnings.borrow_mut();
        // General variables are read once for each signal.
        if !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }

    pub(super) fn is_disabled(&self) -> bool {
        const NAME: &str = "OTEL_SDK_DISABLED";
        match self.get(NAME) {
            Some(value) if value.eq_ignore_ascii_case("true") => true,
            Some(value) if !value.eq_ignore_ascii_case("false") => {
                self.warn_unsupported(NAME, &value, "only \"true\" disables telemetry");
                false
            }
            _ => false,
        }
    }

    /// Whether `OTEL_{TRACES,METRICS,LOGS}_EXPORTER` allows exporting the signal over OTLP.
    pub(super) fn exports(&self, signal: Signal) -> bool {
        let name = format!("OTEL_{}_EXPORTER", signal.name());
        let Some(value) = self.get(&name) else { return true };
        let mut is_opted_out = false;
        for exporter in value.split(',').map(|word| word.trim().to_ascii_lowercase()) {
            match (&*exporter, signal) {
                ("otlp", _) => return true,
                // /metrics is always available.
                ("none", _) | ("prometheus", Signal::Metrics) => is_opted_out = true,
                _ => self.warn_unsupported(&name, &exporter, "use \"otlp\" or \"none\""),
            }
        }
        !is_opted_out
    }

    /// The URL for a signal. An unusable value is only a warning, because platforms set these variables for every
    /// process, and `host:4317` is a valid endpoint for programs that export by gRPC.
    pub(super) fn endpoint(&self, signal: Signal) -> Option<String> {
        let (name, value) = self.get_for_signal(signal, "ENDPOINT")?;
        if !is_http_url(&value) {
            // The value may contain a credential.
            self.warn(format!(
                "{name} is not an HTTP URL, so nothing is exported to it: write the collector's OTLP/HTTP address, as \
                 in \"http://otel-collector:4318\""
            ));
            return None;
        }
        Some(match name.as_str() {
            "OTEL_EXPORTER_OTLP_ENDPOINT" => signal.endpoint_at(&value),
            _ => value,
        })
    }

    /// The name of the variable that has the collector's root certificates, and the path in it.
    pub(super) fn ca_file(&self, signal: Signal) -> Option<(String, PathBuf)> {
        let (name, path) = self.get_for_signal(signal, "CERTIFICATE")?;
        Some((name, path.into()))
    }

    /// How long a request to the collector may take. The SDK applies the variable only to HTTP clients that it builds.
    pub(super) fn timeout(&self, signal: Signal) -> Duration {
        let default = OTEL_EXPORTER_OTLP_TIMEOUT_DEFAULT;
        let Some((name, value)) = self.get_for_signal(signal, "TIMEOUT") else {
            return default;
        };
        let Ok(millis) = value.parse::<NonZeroU32>() else {
            let advice = format!("write a positive number of milliseconds. Using {}", default.as_millis());
            self.warn_unsupported(&name, &value, &advice);
            return default;
        };
        Duration::from_millis(millis.get().into())
    }

    pub(super) fn warn_of_client_certificate(&self, signal: Signal) {
        if let Some((name, path)) = self.get_for_signal(signal, "CLIENT_CERTIFICATE") {
            self.warn_unsupported(&name, &path, "authenticate with OTEL_EXPORTER_OTLP_HEADERS");
        }
    }

    pub(super) fn warn_of_compression(&self, signal: Signal) {
        let variable = self.get_for_signal(signal, "COMPRESSION");
        if let Some((name, value)) = variable.filter(|(_, value)| !value.eq_ignore_ascii_case("none")) {
            self.warn_unsupported(&name, &value, "telemetry is sent uncompressed");
        }
    }

    /// `baggage` is part of the specification's default, and a node has no use for it.
    pub(super) fn warn_of_propagators(&self) {
        const NAME: &str = "OTEL_PROPAGATORS";
        let Some(value) = self.get(NAME) else { return };
        let mut propagators = value.split(',').map(|word| word.trim().to_ascii_lowercase());
        if propagators.any(|propagator| !matches!(&*propagator, "tracecontext" | "baggage" | "")) {
            let advice = "traces continue only through the W3C header `traceparent` (\"tracecontext\")";
            self.warn_unsupported(NAME, &value, advice);
        }
    }

    pub(super) fn sampler(&self) -> Sampler {
        const NAME: &str = "OTEL_TRACES_SAMPLER";
        let parent_based = |root| Sampler::ParentBased(Box::new(root));
        let value = self.get(NAME).unwrap_or_default();
        match &*value.to_ascii_lowercase() {
            "always_on" => Sampler::AlwaysOn,
            "always_off" => Sampler::AlwaysOff,
            "traceidratio" => self.ratio_sampler(),
            "parentbased_always_on" | "" => parent_based(Sampler::AlwaysOn),
            "parentbased_always_off" => parent_based(Sampler::AlwaysOff),
            "parentbased_traceidratio" => parent_based(self.ratio_sampler()),
            _ => {
                let advice = "using parentbased_always_on. To export fewer traces, set telemetry.sample";
                self.warn_unsupported(NAME, &value, advice);
                parent_based(Sampler::AlwaysOn)
            }
        }
    }

    fn ratio_sampler(&self) -> Sampler {
        const NAME: &str = "OTEL_TRACES_SAMPLER_ARG";
        let value = self.get(NAME).unwrap_or_else(|| "1".to_owned());
        let ratio = value.parse().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
        Sampler::TraceIdRatioBased(ratio.unwrap_or_else(|| {
            self.warn_unsupported(NAME, &value, "write a ratio from 0 to 1. Using 1");
            1.0
        }))
    }

    /// Whether the signal can be sent over OTLP/HTTP. The protocol `grpc` disables the signal, because an endpoint from
    /// the environment is then a gRPC port. An endpoint from authmesh's own configuration is still used. Both cases
    /// cause only a warning, because platforms set these variables for every process.
    pub(super) fn allows_http(&self, signal: Signal, has_configured_endpoint: bool) -> bool {
        let Some((name, value)) = self.get_for_signal(signal, "PROTOCOL") else {
            return true;
        };
        if value.eq_ignore_ascii_case("grpc") && !has_configured_endpoint {
            let signal = signal.name().to_ascii_lowercase();
            let advice = format!(
                "no {signal} are exported. Set the variable to http/protobuf, and use the collector's OTLP/HTTP port \
                 (usually 4318)"
            );
            self.warn_unsupported(&name, &value, &advice);
            return false;
        }
        if !value.eq_ignore_ascii_case("http/protobuf") {
            self.warn_unsupported(&name, &value, "using http/protobuf");
        }
        true
    }

    /// Returns the headers in the general variable if this signal's own variable is set but empty, because
    /// OpenTelemetry's SDK would then send none. Otherwise returns no headers, and that SDK reads the variables itself.
    pub(super) fn headers(&self, signal: Signal) -> HashMap<String, String> {
        let signal_variable = format!("OTEL_EXPORTER_OTLP_{}_HEADERS", signal.name());
        if (self.env)(&signal_variable).is_none() || self.get(&signal_variable).is_some() {
            return HashMap::new();
        }
        let general_headers = self.get("OTEL_EXPORTER_OTLP_HEADERS").unwrap_or_default();
        general_headers
            .split(',')
            .filter_map(|pair| pair.split_once('='))
            .map(|(name, value)| (name.trim().to_owned(), value.trim().to_owned()))
            .collect()
    }

    pub(super) fn service_name(&self) -> Option<String> {
        self.get("OTEL_SERVICE_NAME")
            .or_else(|| self.resource_attributes().remove("service.name"))
    }

    /// The attributes in `OTEL_RESOURCE_ATTRIBUTES` that have a value, percent-decoded.
    pub(super) fn resource_attributes(&self) -> HashMap<String, String> {
        let decode = |text: &str| percent_decode_str(text.trim()).decode_utf8_lossy().into_owned();
        let attributes = self.get("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default();
        let pairs = attributes.split(',').filter_map(|pair| pair.split_once('='));
        pairs
            .map(|(name, value)| (decode(name), decode(value)))
            .filter(|(_, value)| !value.is_empty())
            .collect()
    }
}

fn is_http_url(text: &str) -> bool {
    text.parse::<Uri>().is_ok_and(|uri| {
        matches!(uri.scheme_str(), Some("http" | "https")) && uri.host().is_some_and(|host| !host.is_empty())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variables<'a>(set: &'a [(&'a str, &'a str)]) -> Variables<impl Fn(&str) -> Option<String> + 'a> {
        Variables::new(move |name: &str| {
            let found = set.iter().find(|(own, _)| *own == name);
            found.map(|(_, value)| (*value).to_owned())
        })
    }

    #[test]
    fn exporter_variables_follow_the_specification() {
        for (value, traces, metrics, warnings) in [
            ("", true, true, 0),
            ("otlp", true, true, 0),
            ("none", false, false, 0),
            ("None", false, false, 0),
            ("\"none\"", false, false, 0),
            ("otlp,none", true, true, 0),
            ("prometheus", true, false, 1),
            ("zipkin", true, true, 2),
        ] {
            let set = [("OTEL_TRACES_EXPORTER", value), ("OTEL_METRICS_EXPORTER", value)];
            let variables = variables(&set);
            assert_eq!(variables.exports(Signal::Traces), traces, "{value}");
            assert_eq!(variables.exports(Signal::Metrics), metrics, "{value}");
            assert_eq!(variables.into_warnings().len(), warnings, "{value}");
        }
    }

    #[test]
    fn samplers_follow_the_specification() {
        for (name, argument, expected, warnings) in [
            ("", "", "ParentBased(AlwaysOn)", 0),
            ("always_on", "", "AlwaysOn", 0),
            ("ALWAYS_OFF", "", "AlwaysOff", 0),
            ("parentbased_always_off", "", "ParentBased(AlwaysOff)", 0),
            ("traceidratio", "", "TraceIdRatioBased(1.0)", 0),
            (
                "parentbased_traceidratio",
                "0.25",
                "ParentBased(TraceIdRatioBased(0.25))",
                0,
            ),
            ("traceidratio", "25", "TraceIdRatioBased(1.0)", 1),
            ("traceidratio", "NaN", "TraceIdRatioBased(1.0)", 1),
            ("xray", "", "ParentBased(AlwaysOn)", 1),
        ] {
            let set = [("OTEL_TRACES_SAMPLER", name), ("OTEL_TRACES_SAMPLER_ARG", argument)];
            let variables = variables(&set);
            assert_eq!(format!("{:?}", variables.sampler()), expected, "{name} {argument}");
            assert_eq!(variables.into_warnings().len(), warnings, "{name} {argument}");
        }
    }

    #[test]
    fn empty_variables_count_as_unset() {
        let all = variables(&[
            ("OTEL_SDK_DISABLED", ""),
            ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", " "),
            ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://c:4318/"),
            ("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", "http://m/own"),
            ("OTEL_EXPORTER_OTLP_PROTOCOL", ""),
            ("OTEL_EXPORTER_OTLP_TRACES_HEADERS", ""),
            ("OTEL_EXPORTER_OTLP_HEADERS", "api-key=a%20b, x=y=z"),
            ("OTEL_SERVICE_NAME", ""),
            ("OTEL_RESOURCE_ATTRIBUTES", "a=b, service.name = orders"),
        ]);
        assert!(!all.is_disabled());
        assert_eq!(all.endpoint(Signal::Traces).as_deref(), Some("http://c:4318/v1/traces"));
        assert_eq!(all.endpoint(Signal::Metrics).as_deref(), Some("http://m/own"));
        assert!(all.allows_http(Signal::Traces, false));
        let headers = [("api-key", "a%20b"), ("x", "y=z")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(all.headers(Signal::Traces), HashMap::from(headers));
        assert!(all.headers(Signal::Metrics).is_empty(), "the SDK handles them");
        assert_eq!(all.service_name().as_deref(), Some("orders"));
        assert!(all.into_warnings().is_empty());
    }

    #[test]
    fn grpc_turns_a_signal_off_unless_it_has_a_protocol_or_an_endpoint_of_its_own() {
        let set = [
            ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"),
            ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "http/protobuf"),
            ("OTEL_SDK_DISABLED", "yes"),
        ];
        let all = variables(&set);
        assert!(all.allows_http(Signal::Traces, false));
        assert!(!all.allows_http(Signal::Metrics, false));
        assert!(all.allows_http(Signal::Metrics, true));
        assert!(!all.is_disabled());
        let warnings = all.into_warnings();
        assert_eq!(warnings.len(), 3);
        assert!(warnings[0].starts_with("OTEL_EXPORTER_OTLP_PROTOCOL is \"grpc\""));
        assert!(warnings[0].contains("no metrics are exported"));
    }
}
