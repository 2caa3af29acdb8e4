//! Parameters of `/api/calltree`, `/api/instrumentation` and `/api/classification/try`.

use comparison::conditions::{all_of, operation_is, resource_condition, service_is};
use comparison::scan::Stride;
use counts::definitions::ENVIRONMENT;
use surveys::{Subject, Survey};

use super::compare::{refuse_unknown, search, window};
use super::{Params, Rules, refuse};
use backend::api_error::ApiError;

pub(crate) fn parse_survey(subject: Subject, params: &Params, rules: &Rules<'_>) -> Result<Survey, ApiError> {
    refuse_unknown(params, &["q", "service", "operation", "env", "since", "start", "end"])?;
    let service = params.get("service").and_then(service_is);
    let operation = params.get("operation").and_then(operation_is);
    let is_named = service.is_some() || operation.is_some();
    let environment = params.environment().map(|name| resource_condition(&ENVIRONMENT, name));
    let is_narrowed = is_named || environment.is_some();
    let named = all_of([service, operation, environment]);
    let text = match (params.get("q"), &subject) {
        (Some(text), _) if !is_narrowed => text.to_owned(),
        (Some(_), _) => return Err(refuse("give either q, or service, operation and env")),
        (None, Subject::CallTree) if !is_named => {
            return Err(refuse("give the parameter service, or a TraceQL filter as q"));
        }
        (None, Subject::CallTree) => format!(r#"{{ {named} && span:role = "request" }}"#),
        (None, Subject::Instrumentation | Subject::RuleTrial(_)) if !is_narrowed => "{ }".to_owned(),
        (None, Subject::Instrumentation | Subject::RuleTrial(_)) => format!("{{ {named} }}"),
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
