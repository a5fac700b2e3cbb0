// docs/guides/backlogs-and-limits.md:43 of f55da368
use convoke::{Command, Outcome, handler};

#[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
#[command(name = "mail.send.v1")]
struct SendMail { to: String }

#[handler(rate = "10/s")]
async fn send_mail(mail: SendMail) -> Outcome<SendMail> {
    println!("mail to {}", mail.to);
    Ok(())
}
