//! The flags of `convoke pause` and `convoke resume`.
use clap::Args;

/// The handler to pause.
#[derive(Debug, Args)]
pub(crate) struct PauseFlags {
    /// The handler, such as Mails::confirm. The part after `::` is enough if it is unique.
    #[arg(required_unless_present = "list")]
    pub(crate) handler: Option<String>,
    /// The handler's service, if several are running.
    #[arg(long, value_name = "NAME")]
    pub(crate) service: Option<String>,
    /// Why the handler is paused, for whoever finds it so.
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: Option<String>,
    /// Lists the service's pauses, and changes nothing.
    #[arg(long, conflicts_with_all = ["handler", "reason"])]
    pub(crate) list: bool,
}

/// The handler to resume.
#[derive(Debug, Args)]
pub(crate) struct ResumeFlags {
    /// The handler, as `convoke pause --list` shows it. The part after `::` is enough if it is unique.
    pub(crate) handler: String,
    /// The handler's service, if several are running.
    #[arg(long, value_name = "NAME")]
    pub(crate) service: Option<String>,
}
