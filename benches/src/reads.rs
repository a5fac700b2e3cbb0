//! The query side: what `fresh` costs a query, and how fast a projection is rebuilt.

pub(crate) mod fresh;
pub(crate) mod history;
pub(crate) mod rebuild;

use convoke::{Event, Mediator};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

use crate::BoxError;

const ACCOUNTS: u32 = 1000;
/// The events that are being published at once.
const PUBLISHING_MAX: u32 = 128;

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "bench.deposited.v1", key = account)]
struct Deposited {
    account: u32,
    cents: u32,
}

impl Deposited {
    fn number(number: u32) -> Self {
        Self { account: number % ACCOUNTS, cents: 1 }
    }
}

/// Publishes `count` deposits of one cent.
async fn deposit(mediator: Mediator, count: u32) -> Result<(), BoxError> {
    for first in (0..count).step_by(PUBLISHING_MAX as usize) {
        let numbers = first..count.min(first + PUBLISHING_MAX);
        try_join_all(numbers.map(|number| mediator.publish(Deposited::number(number)).into_future())).await?;
    }
    Ok(())
}
