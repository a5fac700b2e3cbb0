//! The program `orders`: see `orders --help`.
use std::{
    fmt::Display,
    io::{ErrorKind, Write as _},
    process::ExitCode,
    sync::Arc,
};

use convoke::{Error, config_file::Variables, signal};
use convoke_telemetry::{LogFormat, Telemetry};
use orders::{
    Effects, EventFeed, Repository, app,
    cli::{Cli, DemoFlags, DescribeFlags, Output, Run, with_standard_names},
    cluster::Membership,
    demo::Demo,
    node,
    repository::InProcessOrders,
    settings::Settings,
};
use tracing::info;

#[tokio::main]
async fn main() -> ExitCode {
    let variables = with_standard_names(Variables::new(std::env::vars_os()));
    let cli = variables.parse(std::env::args_os()).unwrap_or_else(|error| error.exit());
    match run(cli, &variables).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("orders: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(cli: Cli, variables: &Variables) -> Result<(), Error> {
    let telemetry = convoke_telemetry::Config::new("orders").log_filter(&cli.log).log_format(cli.log_format);
    let telemetry = telemetry.start().map_err(|error| Error::start(error.to_string()))?;
    if cli.seed.cluster && cli.command.is_some() {
        return Err(Error::start("--cluster cannot come before a command: use `orders node --cluster`"));
    }
    if cli.data.is_some() && cli.command.is_some() {
        return Err(Error::start("--data cannot come before a command: use `orders demo --data FILE`"));
    }
    let command = match cli.command {
        Some(command) => command,
        None => cli.implied(variables).unwrap_or_else(|error| error.exit()),
    };
    let ended = match command {
        Run::Demo(flags) => demo(&flags, &telemetry).await,
        Run::Node(flags) => {
            let settings = Settings::load(&flags, variables).map_err(Error::start)?;
            one_node(&settings, cli.log_format, &telemetry).await
        }
        Run::Describe(flags) => describe(&flags).await,
    };
    telemetry.stop().await;
    ended
}

async fn describe(flags: &DescribeFlags) -> Result<(), Error> {
    let orders: Repository = Arc::new(InProcessOrders::default());
    let mut app = app(orders.clone(), EventFeed::default(), Effects::default());
    if flags.cluster {
        app = Membership::described().await?.join(app, orders);
    }
    app.config_mut().namespace.clone_from(&flags.namespace);
    let description = app.describe()?;
    match flags.output {
        Output::Text => print(&description),
        Output::Json => {
            let json = serde_json::to_string_pretty(&description);
            print(&json.map_err(|error| Error::start(error.to_string()))?)
        }
    }
}

async fn demo(flags: &DemoFlags, telemetry: &Telemetry) -> Result<(), Error> {
    let demo = Demo::start(flags, telemetry.metrics_route()).await?;
    print(&format_args!("\n{}", demo.introduction()))?;
    demo.run_until(signal()).await
}

async fn one_node(settings: &Settings, format: LogFormat, telemetry: &Telemetry) -> Result<(), Error> {
    let running = node::start(settings, telemetry.metrics_route()).await?;
    let id = running.node().id().to_owned();
    say(format, &id, &format!("{id} listens on {}", running.address()));
    let report = running.run_until(signal()).await?;
    say(format, &id, &format!("{id} stopped: {report}"));
    Ok(())
}

/// To whoever started the program, whatever is logged; as a log line where programs read them.
fn say(format: LogFormat, node: &str, line: &str) {
    match format {
        LogFormat::Text => drop(print(&line)), // a node serves on, also where nobody can be told
        LogFormat::Json => info!(node, "{line}"),
    }
}

/// Writes a line. A reader that has gone, as `head` does, is no failure; `println!` would panic.
fn print(text: &dyn Display) -> Result<(), Error> {
    match writeln!(std::io::stdout().lock(), "{text}") {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(Error::start(format!("failed to write to standard output: {error}")))
        }
        _ => Ok(()),
    }
}
