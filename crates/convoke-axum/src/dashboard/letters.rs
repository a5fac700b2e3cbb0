//! The routes at which dead letters are shown, replayed and dropped. All of them need the token.
use std::{sync::Arc, time::Duration};

use axum::{
    Json, Router,
    extract::{FromRef, Query},
    routing::{get, post},
};
use convoke_core::{
    Mediator, StatusCode,
    backend::transport::{TransportError, TransportErrorKind},
    codec::ShownPayload,
    dead_letter::{DeadLetterFilter, DeadLetters, ReplayOutcome, StoredDeadLetter},
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::Instant;
use tracing::{info, warn};

use super::{hidden::HiddenFields, letter_summary::DeadLetterCause, live::LiveFeed, viewer::Operator};
use crate::ProblemDetails;

/// The letters of a group that are shown.
const SHOWN_MAX: usize = 10;
/// The longest content that is shown, as JSON.
const SHOWN_BYTES_MAX: usize = 16 * 1024;
/// Letters that are fetched at once.
const PAGE: usize = 100;
/// The time for which one request replays or drops letters. The page sends another request for the rest.
const ACT_FOR: Duration = Duration::from_secs(1);
/// The longest time that the broker may take for one call.
const BROKER_WITHIN: Duration = Duration::from_secs(5);

/// The letters with numbers from the first to the last one that have the reason of the first one.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(deny_unknown_fields)]
struct LetterRange {
    first: u64,
    last: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LetterAction {
    Replay,
    /// Replays, and runs on this node what belongs to a node that is not running.
    ReplayHere,
    Drop,
}

/// What one request did.
#[derive(Debug, Default, Serialize)]
struct ActionResult {
    done: u64,
    /// Letters that the broker refused to take back.
    refused: u64,
    /// Replays that wait for a node that is not running. Their dead letters stay.
    #[serde(skip_serializing_if = "Option::is_none")]
    waiting: Option<u64>,
    /// The first letter that is left. `None`: all are done.
    next: Option<u64>,
}

/// A letter with its content, for people.
#[derive(Debug, Serialize)]
struct ShownLetter {
    number: u64,
    message: String,
    node: String,
    attempts: u32,
    replays: u32,
    errors: Vec<String>,
    content: Value,
}

pub(super) fn routes<S>(feed: Arc<LiveFeed>, hidden: HiddenFields) -> Router<S>
where
    S: Clone + Send + Sync + 'static,
    Mediator: FromRef<S>,
{
    let hidden = Arc::new(hidden);
    let look = async move |Operator(mediator): Operator, Query(range): Query<LetterRange>| {
        DeadLetterActions::of(&mediator, range).await?.look(&hidden).await.map(Json)
    };
    let act = |action| {
        let feed = Arc::clone(&feed);
        async move |Operator(mediator): Operator, Json(range): Json<LetterRange>| {
            let result = DeadLetterActions::of(&mediator, range).await?.act(action).await;
            feed.look_at_letters();
            result.map(Json)
        }
    };
    Router::new()
        .route("/dashboard/letters", get(look))
        .route("/dashboard/letters/replay", post(act(LetterAction::Replay)))
        .route("/dashboard/letters/replay-here", post(act(LetterAction::ReplayHere)))
        .route("/dashboard/letters/drop", post(act(LetterAction::Drop)))
}

/// The letters of one reason.
struct DeadLetterActions {
    letters: Arc<dyn DeadLetters>,
    filter: DeadLetterFilter,
    reason: DeadLetterCause,
    range: LetterRange,
    /// The node that serves the request.
    node: String,
}

impl DeadLetterActions {
    async fn of(mediator: &Mediator, range: LetterRange) -> Result<Self, ProblemDetails> {
        let gone = || {
            ProblemDetails::new(
                StatusCode::NOT_FOUND,
                "these dead letters no longer exist: they were already replayed or dropped",
            )
        };
        let letters = mediator.dead_letters().ok_or_else(gone)?;
        let first = letters.show(range.first, soon()).await.map_err(|error| away(&error))?;
        let first = first.filter(|letter| letter.service == mediator.service()).ok_or_else(gone)?;
        let reason = DeadLetterCause::of(&first);
        let filter = DeadLetterFilter::all().service(mediator.service());
        let filter = filter.name(&*reason.message).handler(&*reason.handler);
        Ok(Self { letters, filter, reason, range, node: mediator.node().to_owned() })
    }

    /// The letters of this reason on the page behind `after`, and where the next page begins.
    async fn page(&self, after: u64) -> Result<(Vec<StoredDeadLetter>, Option<u64>), ProblemDetails> {
        let page =
            self.letters.list(&self.filter, after, PAGE, soon()).await.map_err(|error| away(&error))?;
        let is_own = |letter: &StoredDeadLetter| {
            letter.number <= self.range.last && DeadLetterCause::of(letter) == self.reason
        };
        let next = page.next.filter(|next| *next < self.range.last);
        Ok((page.letters.into_iter().filter(is_own).collect(), next))
    }

    async fn look(&self, hidden: &HiddenFields) -> Result<Vec<ShownLetter>, ProblemDetails> {
        let (mut shown, mut after) = (Vec::new(), Some(self.range.first.saturating_sub(1)));
        while let Some(from) = after.filter(|_| shown.len() < SHOWN_MAX) {
            let (letters, next) = self.page(from).await?;
            let room = SHOWN_MAX - shown.len();
            shown.extend(letters.iter().take(room).map(|letter| ShownLetter::of(letter, hidden)));
            after = next;
        }
        let DeadLetterCause { handler, message: name, .. } = &self.reason;
        info!(handler, name, letters = shown.len(), "dead letters were viewed on the dashboard");
        Ok(shown)
    }

    /// Settles letters for as long as one request may, and says what is left.
    async fn act(&self, action: LetterAction) -> Result<ActionResult, ProblemDetails> {
        let mut result = ActionResult::default();
        let ended = self.settle(action, &mut result).await;
        let DeadLetterCause { handler, message: name, .. } = &self.reason;
        let ActionResult { done, refused, waiting, .. } = result;
        match action {
            LetterAction::Replay | LetterAction::ReplayHere => {
                info!(handler, name, done, refused, waiting, "dead letters were replayed from the dashboard");
            }
            LetterAction::Drop => {
                info!(handler, name, done, refused, "dead letters were dropped from the dashboard");
            }
        }
        ended.map(|()| result)
    }

    async fn settle(&self, action: LetterAction, result: &mut ActionResult) -> Result<(), ProblemDetails> {
        let (mut end, mut after) = (None, Some(self.range.first.saturating_sub(1)));
        while let Some(from) = after {
            let (letters, next) = self.page(from).await?;
            // From when the first letters are read: large ones take their time, and are read again for the next request.
            let end = *end.get_or_insert_with(|| Instant::now() + ACT_FOR);
            for letter in letters {
                // At least one, or the page would ask for ever.
                if (result.done + result.refused > 0 || result.waiting.is_some()) && Instant::now() >= end {
                    result.next = Some(letter.number);
                    return Ok(());
                }
                self.one(action, letter.number, result).await.map_err(|error| away(&error))?;
            }
            after = next;
        }
        Ok(())
    }

    async fn one(
        &self,
        action: LetterAction,
        number: u64,
        result: &mut ActionResult,
    ) -> Result<(), TransportError> {
        match self.apply(action, number).await {
            Ok(ReplayOutcome::Waiting) => *result.waiting.get_or_insert(0) += 1,
            Ok(outcome) => result.done += u64::from(outcome != ReplayOutcome::NotFound),
            Err(error)
                if matches!(error.kind(), TransportErrorKind::Refused | TransportErrorKind::TooLarge) =>
            {
                warn!(%error, number, "failed to replay or drop a dead letter");
                result.refused += 1;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn apply(&self, action: LetterAction, number: u64) -> Result<ReplayOutcome, TransportError> {
        if action == LetterAction::Drop {
            let dropped = self.letters.discard(number, soon()).await?;
            return Ok(if dropped { ReplayOutcome::Sent } else { ReplayOutcome::NotFound });
        }
        match self.letters.replay_on(number, None, soon()).await? {
            ReplayOutcome::Waiting if action == LetterAction::ReplayHere => {
                self.letters.replay_on(number, Some(&self.node), soon()).await
            }
            outcome => Ok(outcome),
        }
    }
}

impl ShownLetter {
    fn of(stored: &StoredDeadLetter, hidden: &HiddenFields) -> Self {
        let letter = &stored.letter;
        Self {
            number: stored.number,
            message: letter.message.envelope.id().to_string(),
            node: letter.node.clone(),
            attempts: letter.attempts,
            replays: letter.replays,
            errors: letter.errors.iter().map(|error| hidden.strip_error(error)).collect(),
            content: content(stored, hidden),
        }
    }
}

/// The content as JSON, or a sentence in its place.
fn content(stored: &StoredDeadLetter, hidden: &HiddenFields) -> Value {
    match ShownPayload::of(&stored.letter.message.payload) {
        Some(ShownPayload::Payload(mut value)) => {
            hidden.strip(&mut value);
            let bytes = value.to_string().len();
            if bytes <= SHOWN_BYTES_MAX {
                return value;
            }
            format!(
                "the payload is too large for this page ({bytes} bytes); use `convoke dead show {}`",
                stored.number
            )
            .into()
        }
        Some(ShownPayload::PayloadBase64(text)) if hidden.is_empty() && text.len() <= SHOWN_BYTES_MAX => {
            text.into()
        }
        _ => "failed to decode the payload".into(),
    }
}

fn soon() -> Instant {
    Instant::now() + BROKER_WITHIN
}

fn away(error: &TransportError) -> ProblemDetails {
    warn!(%error, "failed to access dead letters");
    let detail = "failed to access dead letters on the broker; check the node's log and try again";
    ProblemDetails::new(StatusCode::SERVICE_UNAVAILABLE, detail).retry_after(1)
}
