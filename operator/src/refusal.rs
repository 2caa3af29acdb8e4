//! Classifies the API server's refusals and extracts their message; the text of `kube::Error` is not meant for users.

use kube::Error;
use kube::core::Status;
use kube::core::response::StatusCause;

/// Longest quoted message, leaving room for the remedy after it.
const MESSAGE_CHARS_MAX: usize = 700;

/// An error's human-readable message.
pub(crate) fn message(error: &Error) -> String {
    let text = match error {
        Error::Api(status) if !status.message.is_empty() => status.message.clone(),
        other => other.to_string(),
    };
    // The refusal of a patch with an unknown field quotes the whole object before it names the field.
    let cause = text.rsplit("strict decoding error: ").next().unwrap_or_default();
    cause.chars().take(MESSAGE_CHARS_MAX).collect()
}

/// Turns a refusal with one of these HTTP status codes into `None`.
pub(crate) fn tolerate<T>(codes: &[u16], result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::Api(status)) if codes.contains(&status.code) => Ok(None),
        other => other.map(Some),
    }
}

/// Whether a retry will fail too without manual intervention: the request is invalid, forbidden or over a quota, or a
/// webhook rejects it or fails. Only the last is an `InternalError`: a failure of etcd has no reason.
pub(crate) fn is_permanent(error: &Error) -> bool {
    let Error::Api(status) = error else {
        return false;
    };
    [400, 403, 413, 422].contains(&status.code) || (status.code == 500 && status.reason == "InternalError")
}

/// Whether a request was refused because its namespace is being deleted.
pub(crate) fn is_namespace_terminating(error: &Error) -> bool {
    matches!(error, Error::Api(status) if causes(status).any(|cause| cause.reason == "NamespaceTerminating"))
}

pub(crate) fn causes(status: &Status) -> impl Iterator<Item = &StatusCause> {
    status.details.iter().flat_map(|details| &details.causes)
}

#[cfg(test)]
mod tests {
    //! Tests the interpretation of API server errors.

    use super::*;

    fn refused(code: u16, message: &str) -> Error {
        Error::Api(Status::failure(message, message).with_code(code).boxed())
    }

    #[test]
    fn only_refusals_that_need_intervention_are_permanent() {
        for (code, message, wanted) in [
            (422, "Service \"main\" is invalid", true),
            (403, "exceeded quota", true),
            (400, "admission webhook \"x\" denied the request", true),
            (500, "InternalError", true),
            (500, "etcdserver: request timed out", false),
            (409, "the object has been modified", false),
            (429, "too many requests", false),
        ] {
            assert_eq!(is_permanent(&refused(code, message)), wanted, "{code} {message}");
        }
        assert_eq!(message(&refused(422, "as it is")), "as it is");
        assert_eq!(message(&refused(422, &"x".repeat(5_000))).len(), MESSAGE_CHARS_MAX);
        let unknown = format!("{}: strict decoding error: unknown field \"spec.x\"", "x".repeat(5_000));
        assert_eq!(message(&refused(422, &unknown)), "unknown field \"spec.x\"");
    }
}
