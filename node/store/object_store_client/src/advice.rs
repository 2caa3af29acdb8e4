//! Classifies object store errors and gives the remedy for each, in one sentence for the operator.
//!
//! Invariant: the classification uses only the HTTP status, the error in the body and the kind of network or file failure.
//! Names, ports and durations appear in the same error text, but are never matched.

use std::error::Error;

use admin_protocol::StorageProblem;
use object_store::client::{HttpError, HttpErrorKind};
use object_store::path::Path as ObjectPath;
use rustls::CertificateError;

use shard::error::refusals::{self, Response};
use telemetry::error_chain;

const NO_BUCKET: &str = "the bucket does not exist: create it, or correct its name";
const NOT_ALLOWED: &str = "the credentials are not allowed to: grant put, get, delete and list";
const WRITE_DENIED: &str = "the credentials are not allowed to: grant put, get, delete and list; if an S3 policy demands \
     encryption, set storage.s3.kms_key_id or AWS_SERVER_SIDE_ENCRYPTION=AES256";
const FULL: &str =
    "it is full: raise its quota or free space. Otherwise uploads resume when retention has deleted enough";
const NO_CHECKSUM: &str = "the bucket demands a checksum, as with Object Lock";
const LIST_DENIED: &str = "the credentials are not allowed to list, which the store requires for reads of \
     missing objects: grant s3:ListBucket on the bucket itself, without a condition";
const WRONG_CREDENTIALS: &str = "the credentials are missing, wrong or expired: correct them";
const NO_CREDENTIALS: &str = "there are no credentials: name key files, or use a workload identity such as EKS Pod Identity. A \
     machine's role reaches a pod only if the hop limit of the machine's metadata service is 2, and EKS sets it to 1";
const SCOPE_DENIED: &str = "the credentials are not allowed to by the machine's access scopes, which no role overrides: use \
     Workload Identity, or give the machine the scope cloud-platform";
const ROLE_REFUSED: &str = "the credentials are missing, because STS refuses the role: check its ARN, and that its trust policy \
                            names this pod's namespace and ServiceAccount";
const WRONG_CLOCK: &str = "the clock of this machine is wrong";
const OTHER_REGION: &str = "the bucket is in another region: set storage.s3.region";
const UNKNOWN_CA: &str = "its certificate is from a CA that is not trusted: name that CA in storage.ca_file, or under \
     Kubernetes in spec.storage.tls.caConfigMapRef";
const INVALID_CERTIFICATE: &str = "its certificate has expired, is for another name, or is not signed by a CA of \
     storage.ca_file: correct the certificate, the endpoint or that file";
const NOT_IMPLEMENTED: &str =
    "the store does not implement this request: use one that can put, get, list and delete objects as S3 does";
const UNREACHABLE: &str = "it cannot be reached: check endpoint and network";
const OTHER: &str = "it answered with an error";

/// The client's wording of a redirect. Its error type is private, so only the text can be matched; it is matched at the
/// start of a cause, where no key or name of ours can appear.
const REDIRECT_PREFIX: &str = "Received redirect without LOCATION";
/// Markers in the client's errors: the text before the request line, and the metadata services that the client contacts
/// if it has no credentials.
const REQUEST_PREFIX: &str = "Error performing ";
const METADATA: [&str; 2] = ["http://169.254.169.254/", "http://metadata.google.internal/"];

/// A store operation, as messages name it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Read,
    Write,
    ReadBack,
    Delete,
    List,
    /// A read of an object that does not exist.
    ReadMissing,
}

impl Step {
    fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::ReadBack => "read back",
            Self::Delete => "delete",
            Self::List => "list below",
            Self::ReadMissing => "check the existence of",
        }
    }
}

pub(super) fn explain(step: Step, key: &ObjectPath, error: &object_store::Error) -> anyhow::Error {
    anyhow::anyhow!(
        "object store: cannot {} {key}: {} ({})",
        step.name(),
        at(step, error),
        error_chain(error)
    )
}

/// Whether the store refused the request, so that a retry is useless.
pub(super) fn is_refusal(error: &object_store::Error) -> bool {
    ![UNREACHABLE, OTHER].contains(&of(error))
}

pub(super) fn demands_checksum(error: &object_store::Error) -> bool {
    of(error) == NO_CHECKSUM
}

pub(super) fn is_not_implemented(error: &object_store::Error) -> bool {
    of(error) == NOT_IMPLEMENTED
}

/// The problem whose advice appears in `text`.
pub(super) fn problem(text: &str) -> StorageProblem {
    let has = |advices: &[&str]| advices.iter().any(|advice| text.contains(advice));
    if has(&[NO_BUCKET]) {
        StorageProblem::BucketNotFound
    } else if has(&[FULL]) {
        StorageProblem::Full
    } else if has(&[
        NOT_ALLOWED,
        LIST_DENIED,
        WRONG_CREDENTIALS,
        NO_CREDENTIALS,
        SCOPE_DENIED,
        ROLE_REFUSED,
        WRONG_CLOCK,
    ]) {
        StorageProblem::AccessDenied
    } else {
        StorageProblem::Unreachable
    }
}

/// The remedy for a failure of `step`.
pub(super) fn at(step: Step, error: &object_store::Error) -> &'static str {
    match of(error) {
        NOT_ALLOWED if matches!(step, Step::List | Step::ReadMissing) => LIST_DENIED,
        NOT_ALLOWED if step == Step::Write => WRITE_DENIED,
        advice => advice,
    }
}

/// The remedy for an error, whatever the request was.
pub fn remedy(error: &object_store::Error) -> &'static str {
    at(Step::Read, error)
}

fn of(error: &(dyn Error + 'static)) -> &'static str {
    let causes = || std::iter::successors(Some(error), |&cause| cause.source());
    if causes().any(|cause| cause.to_string().starts_with(REDIRECT_PREFIX)) {
        return OTHER_REGION;
    }
    if refusals::is_full(error) {
        return FULL;
    }
    if let Some(Response { status, body }) = refusals::response(error) {
        // STS has the same code as a bucket, but names its action.
        if code(&body) == "AccessDenied" && body.contains("sts:AssumeRole") {
            return ROLE_REFUSED;
        }
        // Google's default scope for storage is read-only, and its refusal has the code of a missing role.
        if status == 403 && body.contains("Provided scope(s) are not authorized") {
            return SCOPE_DENIED;
        }
        return of_code(code(&body)).unwrap_or_else(|| of_status(status, &body));
    }
    match tls_error(error) {
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => return UNKNOWN_CA,
        Some(rustls::Error::InvalidCertificate(_)) => return INVALID_CERTIFICATE,
        _ => {}
    }
    // The request's URL follows the method.
    let is_metadata_request = causes().any(|cause| {
        let message = cause.to_string();
        let requested_url = message
            .strip_prefix(REQUEST_PREFIX)
            .and_then(|rest| rest.split(' ').nth(1));
        requested_url.is_some_and(|url| METADATA.iter().any(|host| url.starts_with(host)))
    });
    let is_network_error = causes()
        .filter_map(|cause| cause.downcast_ref())
        .any(|error: &HttpError| {
            use HttpErrorKind::{Connect, Interrupted, Request, Timeout};
            matches!(error.kind(), Connect | Interrupted | Request | Timeout)
        });
    match (is_metadata_request, is_network_error) {
        (true, _) => NO_CREDENTIALS,
        (_, true) => UNREACHABLE,
        _ => OTHER,
    }
}

fn tls_error<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    // The source of an I/O error skips the error that it wraps.
    let mut causes = std::iter::successors(Some(error), |&cause| match cause.downcast_ref::<std::io::Error>() {
        Some(wrapper) => wrapper.get_ref().map(|inner| inner as &(dyn Error + 'static)),
        None => cause.source(),
    });
    causes.find_map(|cause| cause.downcast_ref())
}

/// The error code in a response body; S3, Google and Azure use the same XML element.
fn code(body: &str) -> &str {
    let after = body.split_once("<Code>").map_or("", |(_, after)| after);
    after.split_once("</Code>").map_or("", |(code, _)| code.trim())
}

fn of_code(code: &str) -> Option<&'static str> {
    Some(match code {
        "NoSuchBucket" | "ContainerNotFound" | "ContainerBeingDeleted" => NO_BUCKET,
        "InvalidAccessKeyId"
        | "SignatureDoesNotMatch"
        | "AuthenticationFailed"
        | "AuthenticationRequired"
        | "NoAuthenticationInformation"
        | "InvalidAuthenticationInfo"
        | "InvalidClientTokenId"
        | "InvalidIdentityToken"
        | "ExpiredTokenException"
        | "InvalidToken"
        | "ExpiredToken" => WRONG_CREDENTIALS,
        "RequestTimeTooSkewed" => WRONG_CLOCK,
        "AccessDenied"
        | "AllAccessDisabled"
        | "AuthorizationFailure"
        | "AuthorizationPermissionMismatch"
        | "InsufficientAccountPermissions" => NOT_ALLOWED,
        "PermanentRedirect" | "TemporaryRedirect" | "AuthorizationHeaderMalformed" => OTHER_REGION,
        "MissingContentMD5" => NO_CHECKSUM,
        "NotImplemented" => NOT_IMPLEMENTED,
        _ => return None,
    })
}

fn of_status(status: u16, body: &str) -> &'static str {
    match status {
        301 | 307 | 308 => OTHER_REGION,
        400 if code(body) == "InvalidRequest"
            && ["Content-MD5", "checksum", "Object Lock"]
                .iter()
                .any(|word| body.contains(word)) =>
        {
            NO_CHECKSUM
        }
        401 => WRONG_CREDENTIALS,
        403 => NOT_ALLOWED,
        404 if body.contains("bucket does not exist") => NO_BUCKET,
        501 => NOT_IMPLEMENTED,
        _ => OTHER,
    }
}

#[cfg(test)]
mod tests;
