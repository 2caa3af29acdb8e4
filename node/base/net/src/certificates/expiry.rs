//! Warns before the certificates that a node uses expire: at `/status`, in the log and in two gauges.
//!
//! Owns [`ExpiryMonitor`]. Out of scope: the certificates that clients and servers present to the node.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use model::Clock;
use tokio_util::sync::CancellationToken;
use x509_parser::parse_x509_certificate;

use super::{POLL_INTERVAL, certificates};
use process::{blocking, sleep_unless_stopped};
use telemetry::metrics::{CertificateLabels, Metrics};
use telemetry::notice::Notices;

const NOTICE: &str = "certificates";
const WARNING_MAX: SignedDuration = SignedDuration::from_hours(14 * 24);
/// A short-lived certificate is reported in this last fraction of its life. Issuers renew with a third or a fifth left.
const WARNING_DIVISOR: i32 = 10;
/// A file with more CAs is a public trust store, in which some root is always about to expire.
const AUTHORITIES_MAX: usize = 20;

/// The purpose of a PEM file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Usage {
    /// A certificate and its issuers, all of which must be valid.
    Chain,
    /// Trusted CAs. The file may still hold those that were replaced.
    Authorities,
}

/// The period in which a certificate is valid, and whose it is.
#[derive(Debug)]
struct Validity {
    begin: Timestamp,
    end: Timestamp,
    /// The subject's name, as DER.
    subject: Vec<u8>,
}

impl Validity {
    /// `None` if the bytes are no certificate. Nothing is verified.
    fn of(der: &[u8]) -> Option<Self> {
        let (_, certificate) = parse_x509_certificate(der).ok()?;
        let period = certificate.validity();
        Some(Self {
            begin: Timestamp::from_second(period.not_before.timestamp()).ok()?,
            // Certificates without an expiry end in the year 9999, after the last timestamp.
            end: Timestamp::from_second(period.not_after.timestamp()).unwrap_or(Timestamp::MAX),
            subject: certificate.subject().as_raw().to_vec(),
        })
    }
}

/// The certificates of one file that a setting names.
#[derive(Debug)]
pub struct CertificateFile {
    setting: &'static str,
    usage: Usage,
    path: PathBuf,
    periods: Vec<Validity>,
}

impl CertificateFile {
    /// A file that cannot be parsed has no certificates; the component that uses it reports that.
    pub fn parse(setting: &'static str, usage: Usage, path: &Path, pem: &[u8]) -> Self {
        let certificates = certificates(path, pem).unwrap_or_default();
        Self {
            setting,
            usage,
            path: path.to_owned(),
            periods: certificates.iter().filter_map(|der| Validity::of(der)).collect(),
        }
    }

    pub fn has_expired(&self, unix_nanos: u64) -> bool {
        let now = timestamp(unix_nanos);
        self.next_to_expire(now).is_some_and(|period| period.end < now)
    }

    /// The certificate whose expiry matters first.
    fn next_to_expire(&self, now: Timestamp) -> Option<&Validity> {
        let all = self.periods.iter();
        if self.usage == Usage::Chain {
            return all.min_by_key(|period| period.end);
        }
        let last = all.clone().max_by_key(|period| period.end);
        if self.periods.len() > AUTHORITIES_MAX {
            return last;
        }
        let is_renewed = |period: &Validity| {
            let mut others = self.periods.iter();
            others.any(|other| other.subject == period.subject && other.end > period.end)
        };
        let in_use = all.filter(|period| period.end >= now && !is_renewed(period));
        in_use.min_by_key(|period| period.end).or(last)
    }

    fn warning(&self, now: Timestamp) -> Option<String> {
        let Validity { begin, end, .. } = self.next_to_expire(now)?;
        let notice_period = WARNING_MAX.min(end.duration_since(*begin) / WARNING_DIVISOR);
        if end.duration_since(now) > notice_period {
            return None;
        }
        let subject = format!("{}: a certificate in {}", self.setting, self.path.display());
        Some(match *end < now {
            true => format!("{subject} has expired at {end}, so connections that rely on it fail: replace it"),
            false => format!("{subject} expires at {end}: replace it before then"),
        })
    }
}

/// Reports on the files of some settings. No two monitors may share a setting.
pub struct ExpiryMonitor {
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
    notices: Arc<Notices>,
    reported: BTreeSet<&'static str>,
}

impl std::fmt::Debug for ExpiryMonitor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ExpiryMonitor")
            .field("reported", &self.reported)
            .finish_non_exhaustive()
    }
}

impl ExpiryMonitor {
    pub fn new(clock: &Arc<dyn Clock>, metrics: &Arc<Metrics>, notices: &Arc<Notices>) -> Self {
        Self {
            clock: Arc::clone(clock),
            metrics: Arc::clone(metrics),
            notices: Arc::clone(notices),
            reported: BTreeSet::new(),
        }
    }

    /// Polls `files`, which may block, until stopped.
    pub async fn watch(
        mut self,
        files: impl Fn() -> Vec<CertificateFile> + Clone + Send + 'static,
        stop: CancellationToken,
    ) {
        while let Some(files) = stop.run_until_cancelled(blocking::call(files.clone())).await {
            self.report(&files);
            if !sleep_unless_stopped(POLL_INTERVAL, &stop).await {
                return;
            }
        }
    }

    fn report(&mut self, files: &[CertificateFile]) {
        let now = timestamp(self.clock.unix_nanos());
        let mut by_setting = BTreeMap::<_, Vec<_>>::new();
        for file in files {
            by_setting.entry(file.setting).or_default().push(file);
        }
        self.reported.extend(by_setting.keys());
        for &setting in &self.reported {
            let mut files = by_setting.remove(setting).unwrap_or_default();
            let end_of = |file: &&CertificateFile| file.next_to_expire(now).map(|period| period.end);
            files.sort_by_cached_key(end_of);
            let warning = files.iter().find_map(|file| file.warning(now));
            self.set_gauges(setting, files.iter().find_map(end_of), warning.is_some());
            let part = BuildHasherDefault::<DefaultHasher>::new().hash_one(setting);
            self.notices.warn_of(NOTICE, part, warning);
        }
    }

    fn set_gauges(&self, setting: &'static str, end: Option<Timestamp>, is_expiring: bool) {
        let labels = CertificateLabels { setting };
        let metrics = &self.metrics;
        if let Some(end) = end {
            metrics.certificate_expiry.get_or_create(&labels).set(end.as_second());
            metrics
                .certificates_expiring
                .get_or_create(&labels)
                .set(is_expiring.into());
        } else {
            metrics.certificate_expiry.remove(&labels);
            metrics.certificates_expiring.remove(&labels);
        }
    }
}

fn timestamp(unix_nanos: u64) -> Timestamp {
    Timestamp::from_nanosecond(unix_nanos.into()).unwrap_or(Timestamp::MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use model::ManualClock;

    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);

    /// A file of certificates, each given by its subject and its last day. All begin on day 0.
    fn file(usage: Usage, certificates: &[(&str, u32)]) -> CertificateFile {
        let pem = |(subject, last_day): &(&str, u32)| {
            let mut params = rcgen::CertificateParams::default();
            params.distinguished_name.push(rcgen::DnType::CommonName, *subject);
            params.not_before = rcgen::date_time_ymd(1970, 1, 1);
            params.not_after = params.not_before + DAY * *last_day;
            params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem()
        };
        let pem = String::from_iter(certificates.iter().map(pem));
        CertificateFile::parse("a.file", usage, Path::new("a.crt"), pem.as_bytes())
    }

    #[test]
    fn the_warning_depends_on_the_lifetime_and_on_the_other_certificates_of_the_file() {
        let public: Vec<_> = std::iter::repeat_n(("root", 900), AUTHORITIES_MAX)
            .chain([("old", 365)])
            .collect();
        for (usage, certificates, day, expected) in [
            (Usage::Chain, &[("node", 365)][..], 350, None),
            (Usage::Chain, &[("node", 365)], 351, Some("expires at 1971-01-01")),
            (Usage::Chain, &[("node", 365)], 366, Some("has expired at 1971-01-01")),
            (Usage::Chain, &[("node", 10)], 8, None),
            (Usage::Chain, &[("node", 10)], 9, Some("expires")),
            (
                Usage::Chain,
                &[("node", 900), ("issuer", 365)],
                366,
                Some("has expired"),
            ),
            (Usage::Authorities, &[("ca", 365)], 366, Some("has expired")),
            (Usage::Authorities, &[("ca", 365), ("ca", 900)], 360, None),
            (Usage::Authorities, &[("ca", 365), ("other", 900)], 360, Some("expires")),
            (Usage::Authorities, &[("ca", 365), ("other", 900)], 366, None),
            (Usage::Authorities, &public, 360, None),
            (Usage::Chain, &[], 366, None),
        ] {
            let warning = file(usage, certificates).warning(Timestamp::UNIX_EPOCH + DAY * day);
            let is_expected = match expected {
                Some(words) => warning.as_ref().is_some_and(|warning| warning.contains(words)),
                None => warning.is_none(),
            };
            assert!(is_expected, "{certificates:?} on day {day}: {warning:?}");
        }
    }

    #[test]
    fn a_report_ends_with_the_renewal_and_its_gauges_with_the_setting() {
        let clock: Arc<dyn Clock> = Arc::new(ManualClock::at(360 * 86_400 * 1_000_000_000));
        let metrics = Metrics::new();
        let notices = Arc::default();
        let mut monitor = ExpiryMonitor::new(&clock, &metrics, &notices);
        let chain = |last_day| file(Usage::Chain, &[("node", last_day)]);
        let gauges = || {
            let page = metrics.encode();
            Vec::from_iter(
                page.lines()
                    .filter_map(|line| line.split_once("\"a.file\"} ")?.1.parse::<u64>().ok()),
            )
        };
        monitor.report(&[chain(900), chain(365)]);
        assert_eq!(gauges(), [365 * 86_400, 1]);
        assert!(
            notices
                .lines()
                .starts_with("certificates: a.file: a certificate in a.crt expires")
        );
        monitor.report(&[chain(900)]);
        assert_eq!((gauges(), notices.lines()), (vec![900 * 86_400, 0], String::new()));
        monitor.report(&[]);
        assert!(gauges().is_empty());
    }
}
