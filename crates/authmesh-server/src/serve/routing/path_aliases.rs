//! Aliases of the paths that a route protects.
//!
//! Many frameworks and web servers treat different paths as one endpoint, so a token must satisfy the rules of all:
//!
//! | path | treated as | by |
//! | --- | --- | --- |
//! | `/Admin` | `/admin` | Express, ASP.NET, Windows |
//! | `/admin.json` | `/admin` | Rails, Django REST framework, Spring up to 5.2 |
//! | `/admin` | `/admin/` | nearly all frameworks |
//! | `/admin`, `/news/` | `/admin.php`, `/news/index.html` | web servers |
//! | `/index.php/admin`, `/admin.php/users` | `/admin`, `/admin/users` | PHP and CGI |
//!
//! Aliases are ordinary behaviour of a server. In contrast, a path that servers decode or normalize in different ways
//! ([`interpretations`](super::interpretations)) indicates an attack.

use super::interpretations::rewrite;
use crate::config::covers;

/// A bit set of the modes in which servers match paths. Each server uses one mode.
pub(crate) type MatchModes = u8;

const EXACT: MatchModes = 1;
/// The server ignores an extension: `/admin.json` is `/admin`.
const NO_EXTENSION: MatchModes = 1 << 1;
/// The final slash is optional: `/admin` is `/admin/`.
const NO_FINAL_SLASH: MatchModes = 1 << 2;
/// A web server adds an omitted file extension or index file.
const AS_FILE: MatchModes = 1 << 3;
const ALL_FOUR_MODES: MatchModes = 0b1111;
/// The low four bits are the modes above. The high four bits are the same modes, ignoring case.
const CASE_SENSITIVE: MatchModes = ALL_FOUR_MODES;
const IGNORING_CASE: MatchModes = CASE_SENSITIVE << CASE_SHIFT;
const CASE_SHIFT: u32 = 4;

/// File extensions that web servers let clients omit.
const PAGE_EXTENSIONS: [&str; 8] = ["html", "htm", "php", "aspx", "asp", "jsp", "cgi", "xhtml"];
const INDEX_NAMES: [&str; 2] = ["index", "default"];
/// Extensions of scripts that receive the rest of the path (`PATH_INFO`).
const SCRIPT_EXTENSIONS: [&str; 4] = ["php", "cgi", "fcgi", "aspx"];

/// Returns the modes to consider for the setting `server.ignore_path_case`.
pub(super) fn modes(ignore_case: Option<bool>) -> MatchModes {
    match ignore_case {
        None => CASE_SENSITIVE | IGNORING_CASE,
        Some(false) => CASE_SENSITIVE,
        Some(true) => IGNORING_CASE,
    }
}

/// The path of a route, which also covers the paths below it.
#[derive(Debug)]
pub(crate) struct Prefix {
    path: String,
    /// If the path is a file: the other paths at which web servers serve it, without a trailing slash.
    file_aliases: Vec<String>,
}

impl Prefix {
    pub(crate) fn new(path: &str) -> Self {
        let mut file_aliases = Vec::new();
        if let Some((stem, extension)) = path.rsplit_once('.')
            && PAGE_EXTENSIONS.iter().any(|page| extension.eq_ignore_ascii_case(page))
            && let Some((folder, name)) = stem.rsplit_once('/')
        {
            if INDEX_NAMES.iter().any(|index| name.eq_ignore_ascii_case(index)) {
                file_aliases.push(folder.to_owned());
            }
            file_aliases.push(stem.to_owned());
        }
        Self {
            path: path.to_owned(),
            file_aliases,
        }
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.path
    }

    /// Returns the modes in which this prefix covers a path.
    pub(crate) fn covers(&self, path: &[u8]) -> MatchModes {
        match self.matching_modes(path, true) {
            0 => 0,
            ignoring_case => ignoring_case << CASE_SHIFT | self.matching_modes(path, false),
        }
    }

    fn matching_modes(&self, path: &[u8], ignore_case: bool) -> MatchModes {
        if covers(&self.path, path, ignore_case) {
            return ALL_FOUR_MODES;
        }
        let is_equal = |a: &[u8], b: &[u8]| a == b || (ignore_case && a.eq_ignore_ascii_case(b));
        let mut modes = 0;
        let stem = without_slash(self.path.as_bytes());
        if let Some((head, rest)) = path.split_at_checked(stem.len())
            && is_equal(head, stem)
        {
            modes |= match rest {
                [] => NO_FINAL_SLASH,
                [b'.', extension @ ..] if !without_slash(extension).contains(&b'/') => NO_EXTENSION,
                _ => 0,
            };
        }
        let path = without_slash(path);
        if self.file_aliases.iter().any(|page| is_equal(page.as_bytes(), path)) {
            modes |= AS_FILE;
        }
        modes
    }

    /// Returns the modes in which no other prefix may match, because this prefix matches the path exactly.
    /// `matching_modes` is the result of [`Prefix::covers`].
    ///
    /// If `/logo.png` has its own route, the route for `/logo` does not apply to that file. Likewise, if `/docs` has
    /// its own route, the route for `/docs/` does not apply to `/docs`.
    pub(super) fn exclusive_modes(&self, path: &[u8], matching_modes: MatchModes) -> MatchModes {
        if without_slash(path).len() != without_slash(self.path.as_bytes()).len() {
            return 0;
        }
        let exact_bits = matching_modes & (EXACT | EXACT << CASE_SHIFT);
        // `EXACT` is the lowest bit of each half, so multiplying sets both modes in each half with an exact match.
        exact_bits * (NO_EXTENSION | NO_FINAL_SLASH)
    }
}

fn without_slash(path: &[u8]) -> &[u8] {
    path.strip_suffix(b"/").unwrap_or(path)
}

/// Returns other paths that a server could treat as this path.
pub(crate) fn aliases(path: &[u8]) -> Vec<Vec<u8>> {
    let mut aliases = Vec::new();
    if !path.is_ascii() {
        aliases.extend(with_ascii_letters(path));
    }
    let path = aliases.first().map_or(path, |alias| alias.as_slice());
    let script_aliases = without_script(path);
    aliases.extend(script_aliases.into_iter().flatten());
    aliases
}

/// Turns `/index.php/admin` into `/admin` and `/index/admin`.
fn without_script(path: &[u8]) -> Option<[Vec<u8>; 2]> {
    let mut start = 0;
    loop {
        let segment = path.get(start + 1..)?;
        let segment = &segment[..segment.iter().position(|byte| *byte == b'/')?];
        let end = start + 1 + segment.len();
        if let Some(dot) = segment.iter().rposition(|byte| *byte == b'.')
            && SCRIPT_EXTENSIONS
                .iter()
                .any(|extension| segment[dot + 1..].eq_ignore_ascii_case(extension.as_bytes()))
        {
            let (before, rest) = path.split_at(end);
            let stem = &before[..=start + dot];
            return Some([[&before[..start], rest].concat(), [stem, rest].concat()]);
        }
        start = end;
    }
}

/// Replaces the Kelvin sign with `k` and the long s with `s`, as case-insensitive comparisons in Java and Go do.
fn with_ascii_letters(path: &[u8]) -> Option<Vec<u8>> {
    let text = rewrite(path, |rest, text| {
        let (letter, after) = match rest {
            [0xe2, 0x84, 0xaa, after @ ..] => (b'k', after),
            [0xc5, 0xbf, after @ ..] => (b's', after),
            _ => return None,
        };
        text.push(letter);
        Some(after)
    });
    (text.len() < path.len()).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_covers_the_aliases_of_its_path() {
        for (route, path, expected) in [
            ("/admin", "/admin/users", CASE_SENSITIVE | IGNORING_CASE),
            ("/admin", "/ADMIN/users", IGNORING_CASE),
            ("/admin", "/admin.json", NO_EXTENSION | NO_EXTENSION << CASE_SHIFT),
            ("/admin", "/admin.json/", NO_EXTENSION | NO_EXTENSION << CASE_SHIFT),
            ("/admin", "/admin.tar.gz", NO_EXTENSION | NO_EXTENSION << CASE_SHIFT),
            ("/admin", "/Admin.", NO_EXTENSION << CASE_SHIFT),
            ("/admin/", "/admin", NO_FINAL_SLASH | NO_FINAL_SLASH << CASE_SHIFT),
            ("/admin/", "/admin.xml", NO_EXTENSION | NO_EXTENSION << CASE_SHIFT),
            ("/admin.php", "/admin", AS_FILE | AS_FILE << CASE_SHIFT),
            ("/news/index.html", "/news/", AS_FILE | AS_FILE << CASE_SHIFT),
            ("/index.html", "/", AS_FILE | AS_FILE << CASE_SHIFT),
            ("/admin", "/admin.d/users", 0),
            ("/admin", "/administrator", 0),
            ("/admin", "/administrator.json", 0),
            ("/v1.1", "/v1", 0),
            ("/admin.json", "/admin", 0),
            ("/news/index.html", "/news/today", 0),
        ] {
            assert_eq!(Prefix::new(route).covers(path.as_bytes()), expected, "{route} {path}");
        }
    }

    #[test]
    fn path_after_a_script_name_is_an_alias() {
        for (path, expected) in [
            ("/index.php/admin/users", &["/admin/users", "/index/admin/users"][..]),
            ("/shop/Index.PHP/admin", &["/shop/admin", "/shop/Index/admin"]),
            ("/trac.cgi/admin", &["/admin", "/trac/admin"]),
            ("/index.php/", &["/", "/index/"]),
            ("/bac\u{212a}up/\u{17f}ecret", &["/backup/secret"]),
            ("/index.php", &[]),
            ("/v1.1/users", &[]),
            ("/a.b/php/c", &[]),
            ("/K\u{f6}ln", &[]),
            ("/", &[]),
            ("", &[]),
        ] {
            let found = aliases(path.as_bytes());
            let found: Vec<_> = found.iter().map(|path| str::from_utf8(path).unwrap()).collect();
            assert_eq!(found, expected, "{path}");
        }
    }
}
