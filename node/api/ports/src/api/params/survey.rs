//! Parameters of `/api/calltree` and `/api/instrumentation`.

use comparison::facts::name_condition;
use comparison::scan::Stride;
use comparison::survey::{Subject, Survey};
use query::value::Static;

use super::compare::{refuse_unknown, search, window};
use super::{Params, Rules, refuse};
use backend::api_error::ApiError;

pub(crate) fn parse_survey(subject: Subject, params: &Params, rules: &Rules<'_>) -> Result<Survey, ApiError> {
    refuse_unknown(params, &["q", "service", "operation", "since", "start", "end"])?;
    let service = params
        .get("service")
        .map(|name| format!("resource.service.name = {}", Static::str(name)));
    let named = Vec::from_iter(
        [
            service,
            params
                .get("operation")
                .map(|name| name_condition("span:operation", name)),
        ]
        .into_iter()
        .flatten(),
    )
    .join(" && ");
    let text = match (params.get("q"), subject) {
        (Some(text), _) if named.is_empty() => text.to_owned(),
        (Some(_), _) => return Err(refuse("give either q, or service and operation")),
        (None, Subject::CallTree) if named.is_empty() => {
            return Err(refuse("give the parameter service, or a TraceQL filter as q"));
        }
        (None, Subject::CallTree) => format!(r#"{{ {named} && span:role = "request" }}"#),
        (None, Subject::Instrumentation) => format!("{{ {named} }}"),
    };
    let search = search("q", &text, rules)?;
    if search.follows_links() {
        return Err(refuse("invalid q: links cannot be followed here"));
    }
    Ok(Survey {
        subject,
        search,
        window: window(params, rules)?,
        stride: Stride::NONE,
        now_unix_nanos: rules.now_unix_nanos,
    })
}
