//! The program `file-store`: see `file-store --help`.
use std::process::ExitCode;

use convoke::config_file::Variables;
use file_store::{cli::Args, node::Node};

#[tokio::main]
async fn main() -> ExitCode {
    let variables = Variables::new(std::env::vars_os())
        .alias("CONVOKE_LISTEN", "PORT")
        .alias("CONVOKE_CLUSTER__SECRET", "CLUSTER_SECRET")
        .alias("CONVOKE_LOG", "RUST_LOG")
        .alias("CONVOKE_LOG_FORMAT", "LOG_FORMAT");
    let args = variables.parse::<Args>(std::env::args_os());
    match run(&args.unwrap_or_else(|error| error.exit())).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("file-store: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(args: &Args) -> Result<(), String> {
    let telemetry = convoke_telemetry::Config::new("file-store").log_to_stderr();
    let telemetry = telemetry.log_filter(&args.log).log_format(args.log_format).start();
    let telemetry = telemetry.map_err(|error| error.to_string())?;
    let node = Node::start(args, telemetry.metrics_route()).await?;
    let ended = node.run_until(convoke::signal()).await;
    telemetry.stop().await;
    ended
}
