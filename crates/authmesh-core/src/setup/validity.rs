//! The dates between which a chain of certificates is valid.

use std::cmp::Reverse;
use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, Error, KeyUsage};

use super::file::read_certificate_chain;

/// The dates of the node's own certificate, and then of its issuers. Times are in seconds since the Unix epoch.
#[derive(Debug, Clone)]
pub struct Validity(Vec<Dates>);

#[derive(Debug, Clone, Copy)]
struct Dates {
    position: usize,
    not_before: u64,
    not_after: u64,
}

/// The error continues a sentence that begins with the setting's name.
pub fn read_chain(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let pem = read_certificate_chain(path)?;
    let chain: Result<_, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    chain.map_err(|_| "names a file that is not valid PEM".to_owned())
}

impl Validity {
    /// Follows the issuers' names from the first certificate, as peers do. They ignore the rest of a bundle, such as an
    /// old root, or the expired copy of a renewed authority. Only the first certificate must be readable.
    pub fn new(chain: &[CertificateDer<'_>]) -> Result<Self, Error> {
        let mut certificates = chain
            .iter()
            .enumerate()
            .map(|(position, certificate)| -> Result<_, Error> {
                let names = EndEntityCert::try_from(certificate)?;
                let (not_before, not_after) = read_validity(&names)?;
                Ok((
                    Dates {
                        position,
                        not_before,
                        not_after,
                    },
                    names,
                ))
            });
        let mut path = Vec::from_iter(certificates.next().transpose()?);
        let mut others: Vec<_> = certificates.flatten().collect();
        others.sort_by_key(|(dates, _)| Reverse(dates.not_after));
        // Only a signature could tell which of two keys with one name is the issuer's, so both count.
        while let Some(at) = others
            .iter()
            .position(|(_, other)| path.iter().any(|(_, own)| own.issuer() == other.subject()))
        {
            let (mut dates, issuer) = others.remove(at);
            let key = issuer.subject_public_key_info();
            let copies = others.extract_if(.., |(_, other)| {
                other.subject() == issuer.subject() && other.subject_public_key_info() == key
            });
            for (copy, _) in copies {
                if copy.not_after >= dates.not_before {
                    dates.not_before = dates.not_before.min(copy.not_before);
                }
            }
            path.push((dates, issuer));
        }
        Ok(Self(path.into_iter().map(|(dates, _)| dates).collect()))
    }

    /// The whole lifetime of the node's own certificate.
    pub fn lifetime(&self) -> Duration {
        Duration::from_secs(
            self.0
                .first()
                .map_or(0, |own| own.not_after.saturating_sub(own.not_before)),
        )
    }

    pub fn is_leaf_valid(&self, now: u64) -> bool {
        self.0.first().is_some_and(|own| own.error(now).is_none())
    }

    /// Why peers reject the chain at the time `now`. Continues a sentence about the certificate.
    pub fn error(&self, now: u64) -> Option<String> {
        self.0.iter().find_map(|dates| dates.error(now))
    }

    /// States the earliest expiry, if the chain is valid at the time `now` but not `margin` later. Continues a sentence
    /// about the certificate.
    pub fn warning(&self, now: u64, margin: Duration) -> Option<String> {
        let earliest = self.0.iter().min_by_key(|dates| dates.not_after)?;
        let is_expiring = earliest.not_after < now.saturating_add(margin.as_secs());
        (is_expiring && self.error(now).is_none()).then(|| earliest.describe("expires at", earliest.not_after))
    }
}

impl Dates {
    fn error(&self, now: u64) -> Option<String> {
        if now < self.not_before {
            return Some(self.describe("is not valid before", self.not_before));
        }
        (now > self.not_after).then(|| self.describe("expired at", self.not_after))
    }

    fn describe(&self, event: &str, time: u64) -> String {
        let time = format_time(time);
        match self.position + 1 {
            1 => format!("{event} {time}"),
            number => format!("has an intermediate certificate (number {number} in the file) that {event} {time}"),
        }
    }
}

/// Returns `notBefore` and `notAfter`. webpki has no accessor for them, but checks them before anything else and puts
/// them into its error. That saves a second X.509 parser.
fn read_validity(certificate: &EndEntityCert<'_>) -> Result<(u64, u64), Error> {
    let error_at = |seconds| {
        let time = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        certificate
            .verify_for_usage(&[], &[], &[], time, KeyUsage::server_auth(), None, None)
            .err()
    };
    let not_before = match error_at(0) {
        Some(Error::CertNotValidYet { not_before, .. }) => not_before.as_secs(),
        _ => 0,
    };
    match error_at(u64::MAX) {
        Some(Error::CertExpired { not_after, .. }) => Ok((not_before, not_after.as_secs())),
        other => Err(other.unwrap_or(Error::BadDer)),
    }
}

fn format_time(unix: u64) -> String {
    let time = i64::try_from(unix)
        .ok()
        .and_then(|unix| Timestamp::from_second(unix).ok());
    time.map_or_else(|| unix.to_string(), |time| time.strftime("%F %H:%M UTC").to_string())
}
