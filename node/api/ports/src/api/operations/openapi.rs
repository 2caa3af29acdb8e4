//! `/api/openapi.json`: the OpenAPI document of `openapi.yaml` and `openapi-schemas.yaml`, completed with what the code
//! knows: the version, and the roles of each route. Tests of the server compare it with the routes and their answers.

use std::sync::OnceLock;

use serde_json::{Value, json};
use settings::Role;

use crate::api::answer::EncodedAnswer;
use crate::api::answer::plain::json_page;

/// The roles of the route with a path; `None` if there is no such route.
type RolesOf = fn(&str) -> Option<&'static [Role]>;

pub(crate) fn document(roles_of: RolesOf) -> EncodedAnswer {
    static DOCUMENT: OnceLock<Value> = OnceLock::new();
    json_page(DOCUMENT.get_or_init(|| completed(roles_of)))
}

fn completed(roles_of: RolesOf) -> Value {
    let parse = |yaml| serde_saphyr::from_str::<Value>(yaml).expect("a test reads it");
    let mut document = parse(include_str!("../../../openapi.yaml"));
    document["components"]["schemas"] = parse(include_str!("../../../openapi-schemas.yaml"));
    document["info"]["version"] = json!(telemetry::VERSION);
    for (path, item) in document["paths"].as_object_mut().into_iter().flatten() {
        // The paths of the OTLP port have no route here, and name their roles themselves.
        let Some(roles) = roles_of(path) else { continue };
        for operation in item.as_object_mut().into_iter().flat_map(|item| item.values_mut()) {
            operation["x-roles"] = json!(roles);
            if roles.is_empty() {
                operation["security"] = json!([]);
            }
        }
    }
    document
}
