//! The program `convoke`: see `convoke --help`.
use std::process::ExitCode;

use clap::Parser;
use convoke_cli::{cli::CommandLine, completion};

fn main() -> ExitCode {
    completion::complete();
    run()
}

#[tokio::main(flavor = "current_thread")]
async fn run() -> ExitCode {
    convoke_cli::run_command_line(CommandLine::parse()).await.into()
}
