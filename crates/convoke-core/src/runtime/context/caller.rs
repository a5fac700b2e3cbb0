//! The caller of the message that is being handled.
use super::{Context, OutcomeRecord};
use crate::{handler::behavior::Answer, message::caller::Caller};

impl Context {
    /// Returns the caller of this message, if it has one. To require one, take a [`Caller`] as an argument.
    pub fn caller(&self) -> Option<Caller> {
        // A transport rejects a message whose caller is malformed.
        self.envelope()?.caller().ok()?
    }

    /// Returns `true` if the app asked for [row-level security](crate::App::row_security).
    #[doc(hidden)]
    pub fn has_row_security(&self) -> bool {
        self.at.node.caller_rules.row_security
    }

    /// Makes this the context of a check, which ends with this answer instead of running the handler.
    pub(crate) fn set_stored_answer(&mut self, answer: Answer) {
        self.place = OutcomeRecord::Stored(Box::new(answer));
    }

    pub(crate) fn stored_answer(&self) -> Option<&Answer> {
        if let OutcomeRecord::Stored(answer) = &self.place { Some(answer) } else { None }
    }
}
