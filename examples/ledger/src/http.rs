//! The HTTP interface.
use std::future::ready;

use axum::{
    Router,
    extract::{Path, Query},
    http::request::Parts,
    response::Response,
    routing::{get, post},
};
use convoke::{
    Mediator,
    http::{
        Content, ProblemDetails, RequestMediator, authenticate, command, command_with, event_stream,
        message_header, query_with,
    },
};
use futures_util::{StreamExt, stream};
use serde::Deserialize;

use crate::{
    messages::{Balance, Deposit, EntryPosted, GetBalance, ListEntries, Transfer},
    tokens,
};

const PAGE_DEFAULT: i64 = 50;

/// Returns the ledger's routes.
pub fn routes() -> Router<Mediator> {
    let routes = Router::new()
        .route("/accounts/{id}/deposits", post(command_with(deposit)))
        .route("/transfers", post(command::<Transfer>()))
        .route("/accounts/{id}", get(query_with(|Path(account): Path<String>| GetBalance { account })))
        .route("/accounts/{id}/entries", get(query_with(entries)))
        .route("/accounts/{id}/live", get(live));
    let tenant = message_header("tenant", "X-Tenant");
    // Without a secret, clients can claim any tenant.
    let Some(secret) = std::env::var_os("LEDGER_JWT_SECRET") else { return routes.route_layer(tenant) };
    let verify = move |request: Parts| ready(tokens::verify(&request.headers, secret.as_encoded_bytes()));
    routes.route_layer(tenant.optional()).route_layer(authenticate(verify))
}

#[derive(Deserialize)]
struct Amount {
    cents: i64,
}

fn deposit(Path(account): Path<String>, Content(Amount { cents }): Content<Amount>) -> Deposit {
    Deposit { account, cents }
}

#[derive(Deserialize)]
struct Paging {
    before: Option<i64>,
    limit: Option<i64>,
}

fn entries(Path(account): Path<String>, Query(Paging { before, limit }): Query<Paging>) -> ListEntries {
    ListEntries { account, before, limit: limit.unwrap_or(PAGE_DEFAULT) }
}

/// Streams the current balance, and then the balance after each change.
async fn live(
    Path(account): Path<String>,
    RequestMediator(mediator): RequestMediator,
) -> Result<Response, ProblemDetails> {
    // Listen first and ask second, so that no entry falls between the two.
    let later = mediator.live::<EntryPosted>(&account)?.map(|posted| posted.entry);
    let newest = mediator.query(ListEntries { account, before: None, limit: 1 }).await?.entries;
    let mut shown = 0;
    Ok(event_stream(stream::iter(newest).chain(later).filter_map(move |entry| {
        let is_new = entry.number > shown; // an entry can arrive twice
        shown = shown.max(entry.number);
        ready(is_new.then_some(Balance { cents: entry.balance }))
    })))
}
