// docs/guides/tenants.md:5 of f55da368
use axum::{Router, routing::post};
use convoke::http::{command, message_header};
use convoke::{App, Command, Context, Outcome, handler};

#[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
#[command(name = "notes.add.v1", reply = String, idempotent)]
struct AddNote { text: String }

#[handler]
async fn add(note: AddNote, cx: &Context) -> Outcome<AddNote> {
    Ok(format!("{} wrote {}", cx.tenant()?, note.text))
}

#[tokio::main]
async fn main() -> Result<(), convoke::Error> {
    let routes = Router::new()
        .route("/notes", post(command::<AddNote>()))
        .route_layer(message_header("tenant", "X-Tenant"));
    convoke::run(App::new("notes").tenant("tenant").discover()).routes(routes).await
}
