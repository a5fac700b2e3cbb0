//! The names of attributes and events. Those for messaging follow OpenTelemetry's semantic conventions, which may still
//! change: they stand here alone.

pub(crate) const MESSAGE_ID: &str = "messaging.message.id";
pub(crate) const MESSAGE: &str = "messaging.destination.name";
pub(crate) const OPERATION: &str = "messaging.operation.name";
pub(crate) const OPERATION_TYPE: &str = "messaging.operation.type";
pub(crate) const SYSTEM: &str = "messaging.system";
pub(crate) const GROUP: &str = "messaging.consumer.group.name";
pub(crate) const CLIENT_ID: &str = "messaging.client.id";
pub(crate) const ERROR_TYPE: &str = "error.type";
pub(crate) const CORRELATION_ID: &str = "messaging.message.conversation_id";
pub(crate) const NODE: &str = "node";
pub(crate) const HANDLER: &str = "convoke.handler";
pub(crate) const KEY: &str = "convoke.key";
pub(crate) const TENANT: &str = "convoke.tenant";
pub(crate) const ATTEMPT: &str = "convoke.attempt";
pub(crate) const EXCEPTION: &str = "exception";
pub(crate) const EXCEPTION_MESSAGE: &str = "exception.message";
