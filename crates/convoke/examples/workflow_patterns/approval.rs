//! Waits for an approval or a refusal, and escalates if neither arrives in time.
use std::time::Duration;

use convoke::{App, BoxError, Command, Context, Event, Outcome, handler};
use serde::{Deserialize, Serialize};

const DEADLINE: Duration = Duration::from_secs(1);

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "expenses.review.v1", reply = String)]
struct Review(u32);

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "expenses.approved.v1", key = expense)]
struct Approved {
    expense: u32,
}

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "expenses.declined.v1", key = expense)]
struct Declined {
    expense: u32,
    reason: String,
}

enum Decision {
    Approved,
    Declined(Declined),
}

#[handler]
async fn review(Review(expense): Review, cx: &Context) -> Outcome<Review> {
    let decision = cx.wait_any(expense, DEADLINE).on(|_: Approved| Decision::Approved).on(Decision::Declined);
    Ok(match decision.await? {
        Some(Decision::Approved) => "approved".into(),
        Some(Decision::Declined(declined)) => format!("declined: {}", declined.reason),
        None => "escalated".into(),
    })
}

pub(crate) async fn run() -> Result<String, BoxError> {
    let app = App::new("expenses").edition(2027).awaits::<Approved>().awaits::<Declined>().function(review);
    let node = app.start().await?;
    let mediator = node.mediator();
    mediator.publish(Approved { expense: 1 }).await?;
    mediator.publish(Declined { expense: 2, reason: "too expensive".into() }).await?;
    let mut ends = Vec::new();
    for expense in 1..=3 {
        let job = mediator.enqueue(Review(expense)).await?;
        ends.push(super::reply(mediator.job::<Review>(job.id)).await?);
    }
    Ok(ends.join(", "))
}
