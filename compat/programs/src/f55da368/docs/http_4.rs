// docs/guides/http.md:164 of f55da368
use axum::{extract::Path, response::Response};
use convoke::Event;
use convoke::http::{ProblemDetails, RequestMediator, event_stream};

#[derive(Clone, serde::Serialize, serde::Deserialize, Event)]
#[event(name = "parcels.moved.v1", key = parcel)]
struct ParcelMoved { parcel: String, place: String }

async fn track(Path(parcel): Path<String>, RequestMediator(mediator): RequestMediator) -> Result<Response, ProblemDetails> {
    Ok(event_stream(mediator.live::<ParcelMoved>(&parcel)?))
}
