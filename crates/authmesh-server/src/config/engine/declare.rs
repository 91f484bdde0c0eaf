//! The macro that declares settings: name, type, default, limits and description in one place.

use super::schema::Section;
use super::value_map::ValueMap;
use crate::config::base::problem::ConfigProblem;

/// A part of the typed configuration that is filled from settings.
pub(crate) trait FromSettings: Sized {
    /// `index` selects one of a repeated section, such as `issuers[2]`, and is 0 for other sections. Fails if the value
    /// of a setting was rejected or does not match the type of its field.
    fn from_settings(settings: &ValueMap, index: usize) -> Result<Self, ConfigProblem>;
}

/// A type whose settings [`settings!`] declares.
pub(crate) trait HasSection: FromSettings {
    const SECTION: Section;
}

/// Declares the settings of one section. From this it generates the struct, its part of the table of settings, and the
/// code that fills it.
///
/// ```text
/// settings! {
///     /// Purpose of the section.
///     pub struct Server in "server" {
///         /// What the setting means. `authmesh config default` shows this text to users.
///         pub drain: Duration = Fixed("5s"), seconds(0, 600);
///         /// A field without `=` is a section of its own, and implements `FromSettings`.
///         pub headers: Headers;
///     }
/// }
/// ```
///
/// After `=` come the default (a `Fallback`, here the fixed value `5s`) and the `ValueKind` (here a duration of 0 to
/// 600 s). `FromValue` converts the value to the type of the field.
///
/// A second form fills a type of the SDK. The defaults come from the value after `..`:
///
/// ```text
/// settings! {
///     /// What the section is for. Without this comment, the settings are listed under the previous section's header.
///     KeyPolicy in "issuers[].keys" {
///         /// What the setting means.
///         attempts: count(1, 10);
///         ..KeyPolicy::DEFAULT
///     }
/// }
/// ```
macro_rules! settings {
    (
        $(#[doc = $about:literal])+
        pub struct $name:ident in $section:literal {
            $($(#[doc = $doc:literal])+ pub $field:ident: $type:ty $(= $default:expr, $kind:expr)?;)+
        }
    ) => {
        $(#[doc = $about])+
        #[allow(rustdoc::bare_urls, reason = "the comments are also the manual's text, and quote example values")]
        #[derive(Debug, Clone, PartialEq)]
        pub struct $name {
            $($(#[doc = $doc])+ pub $field: $type,)+
        }

        impl FromSettings for $name {
            fn from_settings(settings: &ValueMap, index: usize) -> Result<Self, ConfigProblem> {
                Ok(Self {
                    $($field: settings!(@value (settings, index, $section, $field) $($default, $kind)?),)+
                })
            }
        }

        impl HasSection for $name {
            const SECTION: Section = Section {
                path: $section,
                doc: concat!($($about),+).trim_ascii_start(),
                settings: &[$(settings!(@row ($section, $field, $($doc),+) $($default, $kind)?),)+],
            };
        }
    };

    (
        $(#[doc = $about:literal])*
        $name:ident in $section:literal {
            $($(#[doc = $doc:literal])+ $field:ident: $kind:expr;)+
            ..$sdk:expr
        }
    ) => {
        impl FromSettings for $name {
            fn from_settings(settings: &ValueMap, index: usize) -> Result<Self, ConfigProblem> {
                let mut sdk = $sdk;
                $(sdk.$field = settings.typed(concat!($section, ".", stringify!($field)), index)?;)+
                Ok(sdk)
            }
        }

        impl HasSection for $name {
            const SECTION: Section = Section {
                path: $section,
                doc: concat!($($about),*).trim_ascii_start(),
                settings: &[$(
                    settings!(@row ($section, $field, $($doc),+)
                        Fallback::SdkDefault(|| $sdk.$field.to_variable()), $kind),
                )+],
            };
        }
    };

    (@value ($settings:ident, $index:ident, $section:literal, $field:ident)) => {
        FromSettings::from_settings($settings, $index)?
    };
    (@value ($settings:ident, $index:ident, $section:literal, $field:ident) $default:expr, $kind:expr) => {
        $settings.typed(concat!($section, ".", stringify!($field)), $index)?
    };

    // Nested sections are declared separately.
    (@row ($section:literal, $field:ident, $($doc:literal),+)) => { None };
    (@row ($section:literal, $field:ident, $($doc:literal),+) $default:expr, $kind:expr) => {
        Some(Setting {
            path: concat!($section, ".", stringify!($field)),
            kind: $kind,
            fallback: $default,
            doc: concat!($($doc),+).trim_ascii_start(),
        })
    };
}

pub(crate) use settings;
