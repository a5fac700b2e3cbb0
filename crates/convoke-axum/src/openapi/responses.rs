//! The answers of a route.
use convoke_core::description::MessageContract;
use serde_json::{Map, Value, json};

use crate::route::{MessagePlace, RouteOperation};

/// The name of the schema of [`ProblemDetails`](crate::ProblemDetails).
pub(super) const PROBLEM: &str = "ProblemDetails";

/// The answers of a route by their status: the reply, refusals, and each failure that can happen.
pub(super) fn of(route: &RouteOperation, contract: Option<&MessageContract>) -> Value {
    let mut responses = Map::new();
    responses.insert(route.status.as_str().to_owned(), reply(route, contract));
    let takes_body = route.place != MessagePlace::Query;
    let failures = [
        (true, "400", "The message could not be decoded, or failed validation."),
        (route.is_idempotent, "409", "An earlier request with this `Idempotency-Key` is still in progress."),
        (takes_body, "413", "The body exceeds the size limit."),
        (takes_body, "415", "The body is neither JSON nor MessagePack."),
        (route.is_idempotent, "422", "The `Idempotency-Key` was used with another payload."),
        (route.is_refusable, "4XX", "The request was rejected. `code` gives the reason."),
        (true, "500", "The handler failed."),
        (true, "502", "The connection to the handling node was lost. The request may have been executed."),
        (true, "503", "The request was not executed. Retry after the number of seconds in `Retry-After`."),
        (true, "504", "The request timed out. It may have been executed."),
    ];
    for (_, status, description) in failures.into_iter().filter(|(happens, ..)| *happens) {
        let schema = json!({ "$ref": format!("#/components/schemas/{PROBLEM}") });
        let content = json!({ "application/problem+json": { "schema": schema } });
        responses.insert(status.to_owned(), json!({ "description": description, "content": content }));
    }
    responses.into()
}

fn reply(route: &RouteOperation, contract: Option<&MessageContract>) -> Value {
    let job = json!({
        "type": "object",
        "required": ["id", "duplicate"],
        "properties": {
            "id": { "type": "string", "format": "uuid", "description": "The id of the stored command." },
            "duplicate": { "type": "boolean", "description": "True if the command was already stored." },
        },
    });
    let (description, schema) = match route.is_stored {
        true => ("The command was stored, and runs later.", Some(&job)),
        false => ("The reply.", contract.and_then(|contract| contract.reply.as_ref())),
    };
    let mut reply = json!({ "description": description });
    if schema.is_none_or(|schema| schema["type"] != "null") {
        reply["content"] = json_content(schema);
    }
    if route.has_location {
        let address = json!({ "type": "string" });
        reply["headers"] =
            json!({ "Location": { "description": "The URL of the created resource.", "schema": address } });
    }
    reply
}

/// The content of a request or an answer in JSON. Without a schema, any JSON will do.
pub(super) fn json_content(schema: Option<&Value>) -> Value {
    json!({ "application/json": { "schema": schema.cloned().unwrap_or_else(|| json!({})) } })
}

/// The schema of [`ProblemDetails`](crate::ProblemDetails).
pub(super) fn problem_schema() -> Value {
    let text = |description: &str| json!({ "type": "string", "description": description });
    let field = json!({ "field": text("The path of the field."), "message": text("The validation error.") });
    let field = json!({ "type": "object", "required": ["field", "message"], "properties": field });
    json!({
        "type": "object",
        "description": "The details of an error (RFC 9457).",
        "required": ["type", "title", "status", "detail"],
        "properties": {
            "type": text("The kind of problem as a URI, or `about:blank`."),
            "title": text("A human-readable summary of the kind of problem."),
            "status": { "type": "integer", "description": "The HTTP status." },
            "detail": text("A description of this occurrence of the problem."),
            "code": text("A machine-readable error code."),
            "executed": {
                "enum": ["yes", "no", "unknown", "running"],
                "description": "Whether the request was executed.",
            },
            "leader": text("The leader's address, if only the leader handles the request."),
            "errors": { "type": "array", "description": "The invalid fields.", "items": field },
        },
    })
}

#[cfg(test)]
mod tests {
    use axum::{body::to_bytes, response::IntoResponse};
    use convoke_core::{Executed, Violation};
    use http::StatusCode;

    use super::*;
    use crate::ProblemDetails;

    #[tokio::test]
    async fn the_schema_of_a_problem_has_each_of_its_members() {
        let violation = Violation { field: "a".to_owned(), message: "b".to_owned() };
        let problem = ProblemDetails::new(StatusCode::CONFLICT, "c").code("d").executed(Executed::No);
        let body = to_bytes(problem.field(violation).into_response().into_body(), 1024).await;
        let members: Map<String, Value> = serde_json::from_slice(&body.expect("a body")).expect("an object");
        let schema = problem_schema();
        for name in members.keys() {
            assert!(schema["properties"].get(name).is_some(), "{name}");
        }
        assert_eq!(members.len(), 7);
    }
}
