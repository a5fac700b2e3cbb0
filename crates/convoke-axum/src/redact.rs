pub(crate) use convoke_core::backend::redact::redacted;
