//! Who takes part in the benchmark of requests.

use std::{env, ffi::OsString, path::PathBuf, process::Command};

use super::own::Library;
use crate::{BoxError, node_runtime::Flavor, peers, program::Program};

/// What a program does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Role {
    /// Answers requests.
    Respond,
    /// Sends requests, as often as it is told.
    Request,
}

impl Role {
    fn word(self) -> &'static str {
        match self {
            Self::Respond => "respond",
            Self::Request => "request",
        }
    }
}

/// A program with a name. Its last argument is the role, and `NATS_URL` says where the server is.
#[derive(Debug)]
pub(crate) struct Contender {
    pub(crate) name: String,
    program: OsString,
    arguments: Vec<OsString>,
    /// Whether it is not ours, and may fail.
    pub(crate) is_peer: bool,
    /// Whether each request comes to one of several that answer.
    pub(crate) shares_requests: bool,
}

impl Contender {
    /// One that is part of this program.
    pub(crate) fn own(name: &str, library: Library, flavor: Flavor) -> Result<Self, BoxError> {
        let arguments = ["side", library.word(), flavor.word()].map(OsString::from).to_vec();
        Ok(Self {
            name: name.to_owned(),
            program: env::current_exe()?.into(),
            arguments,
            is_peer: false,
            shares_requests: true,
        })
    }

    /// The frameworks that could be had.
    pub(crate) fn peers() -> Vec<Self> {
        let found = [
            ("RustStream 0.7.7", peers::in_rust("ruststream")),
            ("catga-nats 0.2.0", peers::in_rust("catga-nats")),
            ("FastStream 0.7.8", peers::in_python("faststream_echo")),
            ("Moleculer 0.14.36", peers::in_javascript("moleculer")),
            ("NestJS 12.7", peers::in_javascript("nestjs")),
        ];
        let contender = |(name, found): (&str, Option<[PathBuf; 2]>)| {
            let [program, which] = found?;
            let shares_requests = !name.starts_with("catga-nats"); // its server joins no queue group
            Some(Self {
                name: name.to_owned(),
                program: program.into(),
                arguments: vec![which.into()],
                is_peer: true,
                shares_requests,
            })
        };
        found.into_iter().filter_map(contender).collect()
    }

    pub(crate) fn start(&self, role: Role, url: &str) -> Result<Program, BoxError> {
        let mut command = Command::new(&self.program);
        command.args(&self.arguments).arg(role.word()).env("NATS_URL", url);
        // Who is observed samples nothing, so nothing is sent there.
        command.env("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:9");
        command.env("OTEL_METRICS_EXPORTER", "none").env("OTEL_TRACES_SAMPLER", "always_off");
        Program::start(&mut command)
    }
}
