// docs/guides/jobs.md:42 of f55da368
use convoke::{Command, Mediator, job::JobState};

#[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
#[command(name = "orders.fulfil.v1", reply = String)]
struct Fulfil { order: u64 }

async fn check(mediator: &Mediator) -> Result<(), Box<dyn std::error::Error>> {
    let job = mediator.job::<Fulfil>("order-17");
    match job.state().await? {
        JobState::Done(Ok(parcel)) => println!("shipped as {parcel}"),
        JobState::Waiting { event, .. } if event == "orders.paid.v1" => job.cancel().await?,
        _ => {}
    }
    Ok(())
}
