use std::mem;

use async_nats::Subject;
use bytes::Bytes;

use crate::wire::{
    answer::WrittenAnswer,
    reply_batch,
    token::{self, CallId, ReplyToken},
};

/// The largest reply that is put into a batch. A larger one costs more to copy than a message of its own does.
const BATCHED_REPLY_BYTES_MAX: usize = 1024;

/// The replies that became ready together. Those that follow each other to the same inbox are sent as one batch.
#[derive(Default)]
pub(super) struct UnsentReplies {
    replies: Vec<UnsentReply>,
    is_send_scheduled: bool,
}

struct UnsentReply {
    subject: Subject,
    payload: Bytes,
}

impl UnsentReplies {
    /// Returns `true` if an answer fits into a batch: it is small, and needs no header.
    pub(super) fn takes(answer: &WrittenAnswer) -> bool {
        answer.headers.is_none() && answer.payload.len() <= BATCHED_REPLY_BYTES_MAX
    }

    /// Keeps a reply until [`send`](Self::send).
    pub(super) fn add(&mut self, subject: Subject, payload: Bytes) {
        self.replies.push(UnsentReply { subject, payload });
    }

    /// Returns `true` if replies are kept and no send is scheduled for them. The caller then schedules one.
    pub(super) fn schedule_send(&mut self) -> bool {
        !self.replies.is_empty() && !mem::replace(&mut self.is_send_scheduled, true)
    }

    pub(super) fn is_send_scheduled(&self) -> bool {
        self.is_send_scheduled
    }

    /// Sends all replies that are kept. `post` returns `false` for a message that it does not take, such as one over the
    /// server's `max_payload`. The replies of such a batch are sent alone.
    pub(super) fn send(&mut self, mut post: impl FnMut(&Subject, WrittenAnswer) -> bool) {
        for replies in self.replies.chunk_by(|one, next| one.inbox() == next.inbox()) {
            let is_sent = batch_of(replies).is_some_and(|batch| post(&replies[0].subject, batch));
            if !is_sent {
                for UnsentReply { subject, payload } in replies {
                    post(subject, WrittenAnswer { headers: None, payload: payload.clone() });
                }
            }
        }
        self.replies.clear();
        self.is_send_scheduled = false;
    }
}

impl UnsentReply {
    fn inbox(&self) -> Option<&str> {
        token::split_inbox_and_token(&self.subject).map(|(inbox, _)| inbox)
    }

    /// The call that waits for this reply. `None`: the caller is not Convoke.
    fn call(&self) -> Option<CallId> {
        ReplyToken::in_subject(&self.subject).map(ReplyToken::call_id)
    }
}

/// Writes the replies to one inbox as a batch. `None`: there is only one, or their caller is not Convoke and cannot read a batch.
fn batch_of(replies: &[UnsentReply]) -> Option<WrittenAnswer> {
    if replies.len() == 1 {
        return None;
    }
    let with_calls = replies.iter().map(|reply| Some((reply.call()?, &*reply.payload)));
    Some(reply_batch::write(&with_calls.collect::<Option<Vec<_>>>()?))
}

#[cfg(test)]
mod tests {
    use async_nats::HeaderMap;
    use convoke_core::backend::transport::Envelope;

    use super::*;

    /// A reply subject of Convoke.
    fn ours(inbox: &str, call: u32) -> String {
        ReplyToken::of(&Envelope::default(), call).subject(&format!("_INBOX.{inbox}."))
    }

    /// Replies to each subject with its place, and compares the places that each message carries.
    #[track_caller]
    fn check(subjects: &[String], takes_batches: bool, expected: &[&[u8]]) {
        let mut replies = UnsentReplies::default();
        for (place, subject) in (0..).zip(subjects) {
            replies.add(subject.as_str().into(), vec![place].into());
        }
        let mut messages = Vec::new();
        replies.send(|subject, message| {
            let places: Vec<u8> = match message.headers {
                Some(_) if !takes_batches => return false,
                Some(_) => reply_batch::read(message.payload).map(|(_, reply)| reply[0]).collect(),
                None => message.payload.to_vec(),
            };
            assert_eq!(**subject, subjects[usize::from(places[0])]);
            messages.push(places);
            true
        });
        assert_eq!(messages, expected);
        assert!(replies.replies.is_empty());
    }

    #[test]
    fn replies_that_follow_each_other_to_one_inbox_are_a_batch() {
        let subjects = [ours("a", 7), ours("a", 8), ours("b", 7), ours("a", 9), ours("a", 10), ours("a", 11)];
        check(&subjects, true, &[&[0, 1], &[2], &[3, 4, 5]]);
    }

    #[test]
    fn other_clients_get_no_batch_also_when_their_tokens_are_as_long_as_ours() {
        let subjects = [1, 1, 42, 42].map(|length| format!("_INBOX.a.{}", "x".repeat(length)));
        check(&subjects, true, &[&[0], &[1], &[2], &[3]]);
    }

    #[test]
    fn the_replies_of_a_batch_that_is_not_taken_are_sent_alone() {
        check(&[ours("a", 1), ours("a", 2)], false, &[&[0], &[1]]);
    }

    #[test]
    fn large_answers_and_those_with_headers_are_not_kept() {
        let takes =
            |headers, bytes| UnsentReplies::takes(&WrittenAnswer { headers, payload: vec![0; bytes].into() });
        assert!(takes(None, BATCHED_REPLY_BYTES_MAX));
        assert!(!takes(None, BATCHED_REPLY_BYTES_MAX + 1));
        assert!(!takes(Some(HeaderMap::new()), 0));
    }
}
