//! All ways in which a server behind the proxy could interpret a path.
//!
//! Servers interpret paths differently. Some of them take the steps below, often after a proxy or framework has taken
//! others. This module therefore applies the steps in every order until it finds no new interpretation:
//!
//! | step | taken by |
//! | --- | --- |
//! | decode escapes, once or twice, with or without `%2F` | all; IIS also decodes `%uHHHH`; twice behind a proxy that sends decoded paths |
//! | decode overlong UTF-8 to ASCII, such as `%C0%AE` to a dot | old Java servers (CVE-2008-2938) |
//! | remove `;...` from each segment | Tomcat, Jetty, Spring |
//! | replace `\` by a slash | IIS, URL parsers for browsers |
//! | end at NUL | servers that use C strings |
//! | merge repeated slashes | nginx, Tomcat |
//! | resolve `.` and `..` | most servers, but not frameworks that match the raw request line |
//! | parse it as a URL again: remove a leading `//host`, decode `%2E`, end at `?` or `#`, remove tabs, line breaks and trailing spaces | `new URL(request.url, ..)` in Node |

#[cfg(test)]
mod tests;

/// Ordinary paths have at most about 20 interpretations.
const MAX_INTERPRETATIONS: usize = 64;
/// Limit on the combined length of all interpretations of one path.
const MAX_TOTAL_BYTES: usize = 64 << 10;

const AMBIGUOUS: &str = "the path is ambiguous: servers interpret it in different ways, which match different routes. \
    Remove dot segments, repeated slashes, semicolons and backslashes from the path, including percent-encoded ones";
const TOO_MANY: &str = "the path has too many possible interpretations. Remove dot segments, repeated slashes, \
    semicolons and backslashes from the path, including percent-encoded ones";

/// Returns the distinct results of `evaluate` for all interpretations of a path. Several results are allowed only if
/// they are caused by path parameters such as `;jsessionid=1A2B`, which Java servers add to ordinary links.
///
/// Fails if the results differ for another reason, or if there are too many interpretations. The error message may
/// appear in responses.
pub fn results<T: PartialEq>(path: &str, evaluate: impl Fn(&[u8]) -> T) -> Result<Vec<T>, &'static str> {
    let path = path.as_bytes();
    if is_plain(path) {
        return Ok(vec![evaluate(path)]);
    }
    let is_plain_but_for_parameters = without_parameters(path).is_some_and(|path| is_plain(&path));
    let mut queue = vec![Interpretation {
        path: path.to_vec(),
        decode_count: 0,
    }];
    let mut index = 0;
    let mut total_bytes = path.len();
    let mut results = Vec::new();
    while let Some(interpretation) = queue.get(index) {
        index += 1;
        if interpretation.is_routable() {
            let result = evaluate(&interpretation.path);
            if !results.contains(&result) {
                results.push(result);
            }
            if results.len() > 1 && !is_plain_but_for_parameters {
                return Err(AMBIGUOUS);
            }
        }
        for interpretation in interpretation.next_steps() {
            if queue.iter().any(|queued| queued.covers(&interpretation)) {
                continue;
            }
            total_bytes += interpretation.path.len();
            if queue.len() == MAX_INTERPRETATIONS || total_bytes > MAX_TOTAL_BYTES {
                return Err(TOO_MANY);
            }
            queue.push(interpretation);
        }
    }
    if results.is_empty() { Err(TOO_MANY) } else { Ok(results) }
}

/// Whether all servers interpret the path in the same way.
fn is_plain(path: &[u8]) -> bool {
    let is_ambiguous = |byte: &u8| matches!(byte, b'%' | b';' | b'\\' | b'#') || !byte.is_ascii_graphic();
    !path.iter().any(is_ambiguous) && !path.windows(2).any(|pair| pair == b"//" || pair == b"/.")
}

// Flags for the features of a path that servers interpret differently.
const PARAMETERS: u8 = 1;
const BACKSLASH: u8 = 1 << 1;
const ESCAPE: u8 = 1 << 2;
/// `?`, `#` or NUL, at which some servers end the path.
const TERMINATOR: u8 = 1 << 3;
/// Spaces and control characters.
const SPACE: u8 = 1 << 4;
const OVERLONG: u8 = 1 << 5;
const SLASHES: u8 = 1 << 6;
/// A segment that begins with a dot.
const DOTS: u8 = 1 << 7;

fn flags(path: &[u8]) -> u8 {
    const BYTE_FLAGS: [u8; 256] = {
        let mut table = [0; 256];
        let mut byte = 0;
        while byte <= b' ' as usize {
            table[byte] = SPACE;
            byte += 1;
        }
        table[0] |= TERMINATOR;
        table[b';' as usize] = PARAMETERS;
        table[b'\\' as usize] = BACKSLASH;
        table[b'%' as usize] = ESCAPE;
        table[b'?' as usize] = TERMINATOR;
        table[b'#' as usize] = TERMINATOR;
        table[0xc0] = OVERLONG;
        table[0xc1] = OVERLONG;
        table[0xe0] = OVERLONG;
        table
    };
    let byte_flags = path.iter().fold(0, |bits, byte| bits | BYTE_FLAGS[usize::from(*byte)]);
    path.windows(2).fold(byte_flags, |bits, pair| {
        let after_slash = match pair[1] {
            b'/' => SLASHES,
            b'.' => DOTS,
            _ => 0,
        };
        bits | if pair[0] == b'/' { after_slash } else { 0 }
    })
}

#[derive(Debug)]
struct Interpretation {
    path: Vec<u8>,
    /// How often the path has been percent-decoded.
    decode_count: u8,
}

impl Interpretation {
    /// Whether a server could route by this interpretation. Servers decode escapes at least once before they route.
    fn is_routable(&self) -> bool {
        self.decode_count > 0 || !self.path.contains(&b'%')
    }

    /// Whether every interpretation that follows from `other` also follows from this one.
    fn covers(&self, other: &Self) -> bool {
        self.decode_count <= other.decode_count
            && (self.is_routable() || !other.is_routable())
            && self.path == other.path
    }

    fn next_steps(&self) -> Vec<Self> {
        type Step = fn(&[u8]) -> Option<Vec<u8>>;
        // A step changes nothing unless the path has its flag.
        const STEPS: [(u8, Step); 12] = [
            (PARAMETERS, without_parameters),
            (BACKSLASH, replace_backslashes),
            (SLASHES, merge_slashes),
            (DOTS, resolve_dot_segments),
            (ESCAPE, decode_dots),
            (SLASHES, without_host),
            (SLASHES, with_two_slashes),
            (TERMINATOR, |path| cut_at(path, b"?#")),
            (TERMINATOR, |path| cut_at(path, b"\0")),
            (SPACE, remove_line_breaks),
            (SPACE, trim_end),
            (OVERLONG, without_overlong_utf8),
        ];

        let path_flags = flags(&self.path);
        let steps = STEPS.iter().filter(|(flag, _)| path_flags & flag != 0);
        let paths = steps.filter_map(|(_, step)| step(&self.path));
        let mut successors: Vec<_> = paths
            .map(|path| Self {
                path,
                decode_count: self.decode_count,
            })
            .collect();

        if self.decode_count < 2 && self.path.contains(&b'%') {
            let decode = |path: &[u8]| {
                [true, false].map(|decode_slashes| Self {
                    path: percent_decode(path, decode_slashes),
                    decode_count: self.decode_count + 1,
                })
            };
            successors.extend(decode(&self.path));
            if let Some(path) = escape_iis_escapes(&self.path) {
                successors.extend(decode(&path));
            }
        }
        successors
    }
}

/// Copies a path, and calls `replace` with the rest of the path at each `%` and each non-ASCII byte. To replace
/// something, `replace` writes the replacement and returns the remaining input.
pub(crate) fn rewrite(path: &[u8], replace: impl for<'a> Fn(&'a [u8], &mut Vec<u8>) -> Option<&'a [u8]>) -> Vec<u8> {
    let mut text = Vec::with_capacity(path.len());
    let mut rest = path;
    while let Some(at) = rest.iter().position(|byte| *byte == b'%' || !byte.is_ascii()) {
        let (plain, special) = rest.split_at(at);
        text.extend(plain);
        rest = replace(special, &mut text).unwrap_or_else(|| {
            text.push(special[0]);
            &special[1..]
        });
    }
    text.extend(rest);
    text
}

/// Decodes every escape once, except escaped slashes if `decode_slashes` is false.
pub(crate) fn percent_decode(path: &[u8], decode_slashes: bool) -> Vec<u8> {
    rewrite(path, |rest, text| {
        let (byte, after) = parse_escape(rest)?;
        match byte {
            b'/' if !decode_slashes => text.extend(b"%2F"),
            _ => text.push(byte),
        }
        Some(after)
    })
}

/// Makes each `%uHHHH` survive [`percent_decode`], because it is ordinary text for servers other than IIS.
fn escape_iis_escapes(path: &[u8]) -> Option<Vec<u8>> {
    path.windows(2).any(|pair| pair.eq_ignore_ascii_case(b"%u")).then(|| {
        rewrite(path, |rest, text| {
            let [b'%', b'u' | b'U', ..] = rest else { return None };
            text.extend(b"%25");
            Some(&rest[1..])
        })
    })
}

/// Returns the byte that a leading escape stands for, and what follows. Invalid escapes are ordinary text.
fn parse_escape(text: &[u8]) -> Option<(u8, &[u8])> {
    match text {
        [b'%', b'u' | b'U', a, b, c, d, rest @ ..] => {
            let code = parse_hex(&[*a, *b, *c, *d]).filter(|number| *number < 0x80)?;
            Some((u8::try_from(code).ok()?, rest))
        }
        [b'%', high, low, rest @ ..] => Some((u8::try_from(parse_hex(&[*high, *low])?).ok()?, rest)),
        _ => None,
    }
}

fn parse_hex(digits: &[u8]) -> Option<u32> {
    digits.iter().try_fold(0_u32, |number, digit| {
        char::from(*digit).to_digit(16).map(|digit| number * 16 + digit)
    })
}

// The following steps return `None` if they change nothing.

fn without_parameters(path: &[u8]) -> Option<Vec<u8>> {
    path.contains(&b';').then(|| {
        let mut in_parameter = false;
        path.iter()
            .copied()
            .filter(|byte| {
                in_parameter = *byte == b';' || (in_parameter && *byte != b'/');
                !in_parameter
            })
            .collect()
    })
}

fn replace_backslashes(path: &[u8]) -> Option<Vec<u8>> {
    path.contains(&b'\\').then(|| {
        path.iter()
            .map(|byte| if *byte == b'\\' { b'/' } else { *byte })
            .collect()
    })
}

fn merge_slashes(path: &[u8]) -> Option<Vec<u8>> {
    path.windows(2).any(|pair| pair == b"//").then(|| {
        let mut text = path.to_vec();
        text.dedup_by(|byte, before| *byte == b'/' && *before == b'/');
        text
    })
}

/// RFC 3986 section 5.2.4. `..` at the root has no effect.
fn resolve_dot_segments(path: &[u8]) -> Option<Vec<u8>> {
    let segments = || path.split(|byte| *byte == b'/').skip(1);
    if !segments().any(|segment| matches!(segment, b"." | b"..")) {
        return None;
    }
    let mut resolved: Vec<&[u8]> = Vec::new();
    let mut segments = segments().peekable();
    while let Some(segment) = segments.next() {
        if segment == b".." {
            resolved.pop();
        }
        if !matches!(segment, b"." | b"..") {
            resolved.push(segment);
        } else if segments.peek().is_none() {
            resolved.push(b"");
        }
    }
    let mut text = Vec::with_capacity(path.len());
    for segment in resolved {
        text.push(b'/');
        text.extend(segment);
    }
    Some(text)
}

/// Decodes only `%2e`, which URL parsers treat as a dot when they resolve `.` and `..`.
fn decode_dots(path: &[u8]) -> Option<Vec<u8>> {
    if !path.windows(3).any(|text| text.eq_ignore_ascii_case(b"%2e")) {
        return None;
    }
    let text = rewrite(path, |rest, text| {
        let [b'%', b'2', b'e' | b'E', after @ ..] = rest else {
            return None;
        };
        text.push(b'.');
        Some(after)
    });
    (text.len() < path.len()).then_some(text)
}

/// Reduces more than two leading slashes to two, because URL parsers of browsers ignore extra slashes before a host.
fn with_two_slashes(path: &[u8]) -> Option<Vec<u8>> {
    let slash_count = path.iter().position(|byte| *byte != b'/').unwrap_or(path.len());
    (slash_count > 2).then(|| path[slash_count - 2..].to_vec())
}

fn without_host(path: &[u8]) -> Option<Vec<u8>> {
    let host = path.strip_prefix(b"//")?;
    let path = host.iter().position(|byte| *byte == b'/');
    Some(path.map_or_else(|| b"/".to_vec(), |at| host[at..].to_vec()))
}

fn cut_at(path: &[u8], terminators: &[u8]) -> Option<Vec<u8>> {
    let end = path.iter().position(|byte| terminators.contains(byte))?;
    Some(path[..end].to_vec())
}

fn remove_line_breaks(path: &[u8]) -> Option<Vec<u8>> {
    let is_break = |byte: &u8| matches!(byte, b'\t' | b'\n' | b'\r');
    path.iter()
        .any(is_break)
        .then(|| path.iter().copied().filter(|byte| !is_break(byte)).collect())
}

fn trim_end(path: &[u8]) -> Option<Vec<u8>> {
    let end = path.iter().rposition(|byte| *byte > b' ')? + 1;
    (end < path.len()).then(|| path[..end].to_vec())
}

/// Replaces overlong UTF-8 by the ASCII character that it encodes.
fn without_overlong_utf8(path: &[u8]) -> Option<Vec<u8>> {
    let text = rewrite(path, |rest, text| {
        let ([high @ (0xc0 | 0xc1), low @ 0x80..=0xbf, after @ ..]
        | [0xe0, high @ (0x80 | 0x81), low @ 0x80..=0xbf, after @ ..]) = rest
        else {
            return None;
        };
        // The last byte contains six bits of the character, and the one before it the seventh.
        text.push((high & 1) << 6 | (low & 0x3f));
        Some(after)
    });
    (text.len() < path.len()).then_some(text)
}
