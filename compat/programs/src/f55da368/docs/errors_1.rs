// docs/guides/errors.md:12 of f55da368
use convoke::{Command, Outcome, Rejection, handler};

#[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
#[command(name = "tickets.print.v1", error = Rejection)]
struct PrintTickets { count: u32 }

#[handler]
async fn print(cmd: PrintTickets) -> Outcome<PrintTickets> {
    if cmd.count > 10 {
        Err(Rejection::new("too-many", "you can print at most ten tickets"))?; // a rejection
    }
    tokio::net::TcpStream::connect("printer.internal:9100").await?; // a fault, if it fails
    Ok(())
}
