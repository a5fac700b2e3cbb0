//! Finds the nodes that can perform a request about jobs, and sends it to one of them.
use std::{collections::BTreeSet, time::Duration};

use convoke_core::{
    __private::error_texts::is_not_understood,
    MessageKind,
    report::{JobAdminError, JobAdminErrorKind, JobMailbox, JobReply, JobRequest, NodeReport},
};
use convoke_nats::NamespaceClient;
use tokio::time::Instant;

use crate::{
    CommandFailure, nodes,
    settings::{self, Settings},
    standalone,
};

/// The default time to wait for a node's reply.
const REPLY_WITHIN: Duration = Duration::from_secs(15);

/// What a node must have to be asked.
#[derive(Debug, Clone, Copy)]
pub(super) enum Wanted<'a> {
    /// Nothing in particular, but all nodes must be of one service.
    Service,
    /// The handler of this command, in one service.
    Command(&'a str),
    /// The handler of this command, in any service.
    AnyHandlerOf(&'a str),
    /// The handler with this name, in one service.
    Handler(&'a str),
}

enum Route {
    Nats(NamespaceClient),
    Database(JobMailbox),
}

pub(super) struct JobDesk {
    route: Route,
    /// The service of the first node.
    service: Option<String>,
    /// The nodes that replied on NATS.
    pub(super) nodes: Vec<String>,
}

impl JobDesk {
    pub(super) async fn open(
        settings: &Settings,
        service: Option<&str>,
        wanted: Wanted<'_>,
    ) -> Result<Self, CommandFailure> {
        if let Some((service, stores)) = standalone::find(settings, service).await? {
            let route = Route::Database(JobMailbox::new(stores.inbox, &settings.namespace, &service));
            return Ok(Self { route, service: Some(service), nodes: Vec::new() });
        }
        let client = settings::connect(settings).await?.client_of(&settings.namespace)?;
        let (_, reports) = nodes::look(&client, service).await?;
        if reports.is_empty() {
            return Err(nodes::none_replied(&settings.namespace, service));
        }
        let mut able: Vec<_> = reports.iter().filter(|report| wanted.is_on(report)).collect();
        able.sort_by_key(|report| report.stopping || report.problems.iter().any(|problem| problem.needed));
        let services: BTreeSet<_> = able.iter().map(|report| report.service.as_str()).collect();
        match (services.len(), wanted) {
            (0, Wanted::Command(name) | Wanted::AnyHandlerOf(name)) => Err(CommandFailure::failed(format!(
                "no running node handles the command {name}; `convoke nodes` lists the wire names"
            ))
            .with("code", "no-handler")),
            (0, Wanted::Handler(name)) => Err(CommandFailure::failed(format!(
                "no running node has the handler {name}; `convoke nodes` lists the handlers"
            ))
            .with("code", "no-handler")),
            (2.., Wanted::Service | Wanted::Command(_) | Wanted::Handler(_)) => {
                Err(CommandFailure::usage(format!(
                    "several services match: {}; choose one with --service",
                    Vec::from_iter(services).join(", ")
                )))
            }
            _ => Ok(Self {
                route: Route::Nats(client),
                service: services.first().map(ToString::to_string),
                nodes: able.into_iter().map(|report| report.node.clone()).collect(),
            }),
        }
    }

    /// Sends the request to the first node that listens. The inner error is that node's refusal.
    pub(super) async fn ask(
        &self,
        request: &JobRequest,
        timeout: Option<Duration>,
    ) -> Result<Result<JobReply, JobAdminError>, CommandFailure> {
        let deadline = Instant::now() + timeout.unwrap_or(REPLY_WITHIN);
        let client = match &self.route {
            Route::Nats(client) => client,
            Route::Database(mailbox) => return Ok(mailbox.ask(request, deadline).await),
        };
        for node in &self.nodes {
            if let Some(reply) = client.ask_about_jobs(node, request, deadline).await? {
                return Ok(reply);
            }
        }
        Err(self.not_accepted("requests about jobs"))
    }

    /// Sends a request that is safe to repeat to one node after another, until one accepts it. During a deployment, some
    /// nodes may lack a handler or not know the request.
    pub(super) async fn ask_each(&self, request: &JobRequest) -> Result<JobReply, CommandFailure> {
        self.ask_each_within(request, REPLY_WITHIN).await
    }

    pub(super) async fn ask_each_within(
        &self,
        request: &JobRequest,
        timeout: Duration,
    ) -> Result<JobReply, CommandFailure> {
        let Route::Nats(client) = &self.route else {
            return self.ask(request, Some(timeout)).await?.map_err(|error| refused(&error));
        };
        let (deadline, mut refusal) = (Instant::now() + timeout, None);
        for node in &self.nodes {
            match client.ask_about_jobs(node, request, deadline).await? {
                Some(Ok(reply)) => return Ok(reply),
                Some(Err(error)) if error.kind() == JobAdminErrorKind::Unavailable => {
                    return Err(refused(&error));
                }
                Some(Err(error)) if !is_not_understood(&error.to_string()) => {
                    refusal = refusal.or(Some(error))
                }
                _ => {}
            }
        }
        Err(refusal.map_or_else(|| self.not_accepted("this request"), |error| refused(&error)))
    }

    fn not_accepted(&self, what: &str) -> CommandFailure {
        let (nodes, cause) =
            (self.nodes.join(", "), "they are stopping, or run an earlier release of Convoke");
        CommandFailure::failed(format!(
            "none of the nodes {nodes} accepts {what}, so nothing was changed; {cause}"
        ))
    }

    /// Collects the reports of the service's nodes again.
    pub(super) async fn reports(&self) -> Result<Vec<NodeReport>, CommandFailure> {
        let Route::Nats(client) = &self.route else { return Ok(Vec::new()) };
        Ok(nodes::look(client, self.service.as_deref()).await?.1)
    }
}

impl Wanted<'_> {
    fn is_on(self, node: &NodeReport) -> bool {
        let mut handlers = node.handlers.iter();
        match self {
            Self::Service => true,
            Self::Command(name) | Self::AnyHandlerOf(name) => {
                handlers.any(|handler| handler.kind == MessageKind::Command && handler.message == name)
            }
            Self::Handler(name) => handlers.any(|handler| handler.handler == name),
        }
    }
}

pub(super) fn refused(error: &JobAdminError) -> CommandFailure {
    let failure = match error.kind() {
        JobAdminErrorKind::Invalid | JobAdminErrorKind::Undecodable => {
            CommandFailure::usage(error.to_string())
        }
        _ => CommandFailure::failed(error.to_string()),
    };
    failure.with("code", serde_json::json!(error.kind()))
}

pub(super) fn unexpected() -> CommandFailure {
    CommandFailure::failed(
        "the node's reply does not match the request; use the same release of `convoke` as the nodes",
    )
}
