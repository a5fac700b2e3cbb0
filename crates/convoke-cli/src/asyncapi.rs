//! Describes a service as AsyncAPI 3.1. A client needs only this document and a NATS library.
use convoke_core::{
    MessageKind,
    backend::transport::PARTITION_UNKEYED,
    description::{Described, Description, MessageContract},
};
use serde_json::{Map, Value, json};

use crate::CommandFailure;

/// Tells the reader of the document how to talk to the service. It is Markdown, as AsyncAPI wants it.
const HOW_TO: &str = "Commands and queries are NATS requests. Publish the payload to the channel's address with a reply subject \
 in `_INBOX`, as the `request` function of any NATS client does. Send JSON with the header `content-type: \
 application/json`, and the reply is JSON too.\n\nThe `Convoke-Status` header of a reply gives the outcome. It is absent \
 or `replayed` on success, `rejected` or `rejected-replayed` if the service rejected the request, and \
 `failed` if the request was not executed or its handler failed. `replayed` marks the stored reply to an \
 earlier request with the same `Idempotency-Key`.\n\nTo enqueue a command, publish it with JetStream to its channel's \
 `x-job-address`.\n\nTo receive an event, create a durable JetStream consumer for its address, with `*` \
 in place of `{partition}`. Events with the same key share a partition and arrive in order. An event may \
 be redelivered, with the same `Nats-Msg-Id`.";

/// Returns the AsyncAPI document of a service, with one channel per message.
///
/// # Errors
/// Returns an error if a name is not valid on NATS.
pub fn document(description: &Description) -> Result<Value, CommandFailure> {
    let contracts = &description.contracts;
    let (mut channels, mut operations) = (Map::new(), Map::new());
    let mut messages = Map::from_iter([("failed".to_owned(), failed())]);
    for (name, contract) in &contracts.messages {
        let subject = convoke_nats::subject(&description.namespace, contract.kind, name)?;
        let handled = description.handlers.iter().find(|handler| handler.name == *name);
        messages.insert(name.clone(), message(name, contract, handled, description.tenant_header.as_deref()));
        channels.insert(name.clone(), channel(name, contract.kind, &subject));
        let mut operation = |action: &str, reply: Option<Value>| {
            let mut operation = json!({ "action": action, "channel": reference("channels", name) });
            if let Some(reply) = reply {
                operation["reply"] = reply;
            }
            operations.insert(format!("{action}.{name}"), operation);
        };
        if contract.kind == MessageKind::Event {
            operation("send", None);
            if handled.is_some() {
                operation("receive", None);
            }
            continue;
        }
        let answers = answers(name, contract, handled);
        let channel = format!("{name}.reply");
        operation("receive", Some(json!({ "channel": reference("channels", &channel) })));
        let of = |(answer, _): &(String, Value)| (answer.clone(), reference("components/messages", answer));
        let failed = ("failed".to_owned(), reference("components/messages", "failed"));
        let listed: Map<_, _> = answers.iter().map(of).chain([failed]).collect();
        channels.insert(channel, json!({ "address": null, "messages": listed }));
        messages.extend(answers);
    }
    Ok(json!({
        "asyncapi": "3.1.0",
        "info": { "title": description.service, "version": "0.0.0", "description": HOW_TO },
        "defaultContentType": "application/json",
        "channels": channels,
        "operations": operations,
        "components": { "messages": messages, "schemas": contracts.components.schemas },
    }))
}

fn reference(place: &str, name: &str) -> Value {
    json!({ "$ref": format!("#/{place}/{name}") })
}

/// The channel of a message. The `*` in an event's subject stands for the partition.
fn channel(name: &str, kind: MessageKind, subject: &str) -> Value {
    let mut channel = json!({
        "address": subject.replacen(".*.", ".{partition}.", 1),
        "messages": { name: reference("components/messages", name) },
    });
    if subject.contains(".*.") {
        let partition = "Two digits: the 64-bit FNV-1a hash of the event's key modulo 64, or 64 if it has no key. Subscribe \
                         with `*` to receive all partitions.";
        channel["parameters"] = json!({ "partition": { "description": partition } });
    }
    if kind == MessageKind::Command {
        channel["x-job-address"] = subject.replacen(".cmd.", &format!(".job.{PARTITION_UNKEYED}."), 1).into();
    }
    channel
}

fn message(
    name: &str,
    contract: &MessageContract,
    handler: Option<&Described>,
    tenant_header: Option<&str>,
) -> Value {
    let mut headers = Map::new();
    let content_type = contract.content_type.as_deref().unwrap_or("application/json");
    headers.insert("content-type".to_owned(), json!({ "type": "string", "const": content_type }));
    if contract.kind == MessageKind::Event {
        let id = "The event's ID, plus a suffix from its publisher. It stays the same if the event is published again.";
        headers.insert("Nats-Msg-Id".to_owned(), json!({ "type": "string", "description": id }));
    }
    if handler.is_some_and(|handler| handler.idempotent) {
        let key = "The command completes once for each key, however often it is sent or enqueued. Use the same key when you retry.";
        let header = json!({ "type": "string", "pattern": "^[!-~]{1,255}$", "description": key });
        headers.insert("Idempotency-Key".to_owned(), header);
    }
    let mut headers = json!({ "type": "object", "properties": headers });
    if let Some(name) = tenant_header.map(|name| format!("x-{name}")) {
        headers["properties"][&name] =
            json!({ "type": "string", "pattern": "^[A-Za-z0-9_.-]{1,64}$", "description": "The tenant." });
        if contract.kind != MessageKind::Event && handler.is_none_or(|handler| handler.schedule.is_none()) {
            headers["required"] = json!([name]);
        }
    }
    let message = json!({ "name": name, "contentType": content_type, "headers": headers });
    typed(message, handler.map(|handler| &handler.message), contract.payload.as_ref())
}

/// The reply to a request and its refusal, each with the name of the message that carries it.
fn answers(name: &str, contract: &MessageContract, handler: Option<&Described>) -> Vec<(String, Value)> {
    let (reply, error) = (format!("{name}.reply"), format!("{name}.error"));
    let type_name = handler.and_then(|handler| handler.reply.as_ref());
    let replied = typed(json!({ "name": reply }), type_name, contract.reply.as_ref());
    let mut answers = vec![(reply, replied)];
    if let Some(type_name) = handler.and_then(|handler| handler.error.as_ref()) {
        let rejected = json!({ "name": error, "headers": status(&["rejected", "rejected-replayed"]) });
        answers.push((error, typed(rejected, Some(type_name), contract.error.as_ref())));
    }
    answers
}

/// Adds what is known of the payload: the name of its type, and the schema if the type has one.
fn typed(mut message: Value, type_name: Option<&String>, schema: Option<&Value>) -> Value {
    if let Some(title) = type_name.and_then(|name| name.rsplit("::").next()) {
        message["title"] = title.into();
    }
    if let Some(schema) = schema {
        message["payload"] = schema.clone();
    }
    message
}

fn status(values: &[&str]) -> Value {
    let status = json!({ "type": "string", "enum": values });
    json!({ "type": "object", "required": ["Convoke-Status"], "properties": { "Convoke-Status": status } })
}

/// The answer when a request failed: a `WireFailure`.
fn failed() -> Value {
    let text = |description: &str| json!({ "type": "string", "description": description });
    let violation = json!({
        "type": "object",
        "properties": { "field": text("The path of the field."), "message": text("The validation error.") },
    });
    let violations = json!({ "type": "array", "items": violation });
    json!({
        "name": "failed",
        "headers": status(&["failed"]),
        "payload": { "type": "object", "required": ["code"], "properties": {
            "code": text("A machine-readable code, such as `invalid`, `undecodable`, `overloaded`, `timed-out` or `faulted`."),
            "detail": text("A human-readable description."),
            "violations": {
                "type": "object",
                "description": "The validation errors of an `invalid` message.",
                "properties": { "violations": violations },
            },
        } },
    })
}
