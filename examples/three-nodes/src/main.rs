//! The program `three-nodes-embedded`: see `three-nodes-embedded --help`.
use std::{env, process::ExitCode};

use convoke::config_file::Variables;
use convoke_telemetry::LogFormat;
use three_nodes::{cli::Cli, running::Running};
use tracing::info;

#[tokio::main]
async fn main() -> ExitCode {
    let variables = Variables::new(env::vars_os())
        .alias("CONVOKE_CONFIG", "CONFIG_PATH")
        .alias("CONVOKE_LOG", "RUST_LOG")
        .alias("CONVOKE_LOG_FORMAT", "LOG_FORMAT");
    let cli = variables.parse(env::args_os()).unwrap_or_else(|error| error.exit());
    match run(&cli).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("three-nodes-embedded: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(cli: &Cli) -> Result<(), String> {
    let telemetry =
        convoke_telemetry::Config::new("three-nodes").log_filter(&cli.log).log_format(cli.log_format);
    let telemetry = telemetry.start().map_err(|error| error.to_string())?;
    let running = Running::start(cli, telemetry.metrics_route()).await?;
    let name = running.name().to_owned();
    let (api, health, raft) = (running.api(), running.health(), running.raft());
    let line = format!("{name} serves http://{api}, health at http://{health}, other nodes at {raft}");
    say(cli.log_format, &line);
    let aborted = running.run_until(convoke::signal()).await?;
    say(cli.log_format, &format!("{name} stopped; HTTP requests aborted: {aborted}"));
    telemetry.stop().await;
    Ok(())
}

/// To whoever started the program, whatever is logged; as a log line where programs read them.
fn say(format: LogFormat, line: &str) {
    match format {
        LogFormat::Text => println!("{line}"),
        LogFormat::Json => info!("{line}"),
    }
}
