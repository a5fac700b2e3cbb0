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
        (
            true,
            "502",
            "The connection was lost, or an attempt was interrupted. The request may have been executed.",
        ),
        (true, "503", "The request was not executed. Retry after the number of seconds in `Retry-After`."),
        (true, "504", "The request timed out. It may have been executed."),
    ];
    for (_, status, description) in failures.into_iter().filter(|(happens, ..)| *happens) {
        responses.insert(status.to_owned(), failure(description));
    }
    responses.into()
}

/// The responses of a route that serves the state of a job.
pub(super) fn of_job(contract: Option<&MessageContract>) -> Value {
    let reply = contract.and_then(|contract| contract.reply.clone()).unwrap_or_else(|| json!({}));
    let state = |name: &str, description: &str, mut members: Value| {
        members["state"] = json!({ "const": name });
        let required: Vec<_> = members.as_object().into_iter().flat_map(Map::keys).collect();
        json!({ "type": "object", "description": description, "required": required, "properties": members })
    };
    let cancelled = json!({ "type": "boolean", "description": "True if the job was cancelled." });
    let waiting = json!({
        "events": { "type": "array", "items": { "type": "string" }, "description": "The awaited events' wire names." },
        "until_unix_ms": { "type": "integer", "description": "The end of the wait, in milliseconds since 1970." },
        "cancelled": cancelled,
    });
    let omitted = json!({ "const": true, "description": "Replaces a reply that was too large to store." });
    let mut done = state("done", "The job succeeded.", json!({ "reply": reply, "reply_omitted": omitted }));
    done["required"] = json!(["state"]);
    let states = json!({ "oneOf": [
        state("running", "A node is running the job.", json!({})),
        state("retrying", "The job has started, and no node is running it now.", json!({})),
        state("waiting", "The job is waiting for an event.", waiting),
        done,
        state("failed", "The job was dead-lettered or rejected.", json!({ "cancelled": cancelled })),
    ] });
    json!({
        "200": { "description": "The state of the job.", "content": json_content(Some(&states)) },
        "400": failure("The key is invalid."),
        "404": failure("The job has not started yet, its record has expired, or it does not exist."),
        "500": failure("The state could not be read."),
        "503": failure("The job's store is unavailable. Retry after the number of seconds in `Retry-After`."),
    })
}

pub(super) fn failure(description: &str) -> Value {
    let schema = json!({ "$ref": format!("#/components/schemas/{PROBLEM}") });
    json!({ "description": description, "content": { "application/problem+json": { "schema": schema } } })
}

fn reply(route: &RouteOperation, contract: Option<&MessageContract>) -> Value {
    let job = json!({
        "type": "object",
        "required": ["id", "duplicate", "key"],
        "properties": {
            "id": { "type": "string", "format": "uuid", "description": "The id of the stored command." },
            "duplicate": { "type": "boolean", "description": "True if the command was already stored." },
            "key": { "type": "string", "description": "The key under which the job's state is served." },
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
            "id": text("The ID that finds a server error in the service's logs."),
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
