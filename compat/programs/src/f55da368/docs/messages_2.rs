// docs/guides/messages.md:41 of f55da368
use convoke::{Command, Invalid};

#[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
#[command(name = "shows.rename.v1", validate = check)]
struct RenameShow { id: u64, title: String }

fn check(cmd: &RenameShow) -> Result<(), Invalid> {
    if cmd.title.is_empty() { Err(Invalid::field("title", "must not be empty")) } else { Ok(()) }
}
