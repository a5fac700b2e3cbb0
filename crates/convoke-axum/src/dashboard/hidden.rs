use convoke_core::__private::error_texts::{UNDECODABLE, is_undecodable};
use serde_json::Value;

/// Names of fields that are left out of messages before these are shown.
#[derive(Debug, Clone, Default)]
pub(super) struct HiddenFields(Vec<String>);

impl HiddenFields {
    pub(super) fn add(&mut self, name: String) {
        self.0.push(name);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Leaves the fields out, at any depth. In the readable form of a map that JSON cannot hold, a field is a pair in a list.
    pub(super) fn strip(&self, value: &mut Value) {
        match value {
            Value::Object(fields) => {
                fields.retain(|name, _| !self.has(name));
                fields.values_mut().for_each(|value| self.strip(value));
            }
            Value::Array(items) => {
                items.retain(|item| !self.is_pair(item));
                items.iter_mut().for_each(|value| self.strip(value));
            }
            _ => {}
        }
    }

    /// The error without the value that it quotes when a message could not be decoded: it may be that of a hidden field.
    pub(super) fn strip_error(&self, error: &str) -> String {
        let quotes = !self.is_empty() && is_undecodable(error);
        if quotes {
            format!("{UNDECODABLE}: the payload does not match the message type")
        } else {
            error.to_owned()
        }
    }

    fn has(&self, name: &str) -> bool {
        self.0.iter().any(|hidden| hidden.eq_ignore_ascii_case(name))
    }

    fn is_pair(&self, item: &Value) -> bool {
        matches!(item.as_array().map(Vec::as_slice), Some([Value::String(name), _]) if self.has(name))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn hidden_fields_are_left_out_at_any_depth() {
        let mut hidden = HiddenFields::default();
        hidden.add("password".to_owned());
        let mut value = json!({ "user": "a", "Password": "s3cret", "more": [{ "password": { "old": "s3cret" }, "n": 1 }],
            "pairs": [["password", "s3cret"], [1, 2]] });
        hidden.strip(&mut value);
        assert_eq!(value, json!({ "user": "a", "more": [{ "n": 1 }], "pairs": [[1, 2]] }));
    }

    #[test]
    fn an_error_quotes_no_value_when_fields_are_hidden() {
        let error = "undecodable: invalid type: integer `7`, expected a string";
        assert_eq!(HiddenFields::default().strip_error(error), error);
        let hidden = HiddenFields(vec!["pin".to_owned()]);
        assert_eq!(hidden.strip_error(error), "undecodable: the payload does not match the message type");
        assert_eq!(hidden.strip_error("the disk is full"), "the disk is full");
    }
}
