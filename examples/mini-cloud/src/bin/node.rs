//! The program `node`: see `node --help`.
use std::process::ExitCode;

use convoke::config_file::Variables;
use mini_cloud::{
    cli::{self, NodeArgs},
    node::Node,
    settings::Settings,
};

#[tokio::main]
async fn main() -> ExitCode {
    let variables = Variables::new(std::env::vars_os())
        .alias("CONVOKE_NODE", "MINI_CLOUD_NODE_ID")
        .alias("CONVOKE_LISTEN", "MINI_CLOUD_LISTEN_ADDR")
        .alias("CONVOKE_CLUSTER__SECRET", "MINI_CLOUD_CLUSTER_SECRET")
        .alias("CONVOKE_LOG", "RUST_LOG")
        .alias("CONVOKE_LOG_FORMAT", "LOG_FORMAT");
    match run(cli::parse(&variables), &variables).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("node: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(args: NodeArgs, variables: &Variables) -> Result<(), String> {
    let telemetry = convoke_telemetry::Config::new("mini-cloud").log_to_stderr();
    let telemetry = telemetry.log_filter(&args.log).log_format(args.log_format).start();
    let telemetry = telemetry.map_err(|error| error.to_string())?;
    let settings = Settings::read(&args.config, variables)?;
    let node = Node::start(settings, args.recover, telemetry.metrics_route()).await?;
    let ended = node.run_until(convoke::signal()).await;
    telemetry.stop().await;
    ended
}
