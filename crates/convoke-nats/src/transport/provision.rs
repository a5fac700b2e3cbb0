//! Makes sure that the server has the streams and buckets that a node needs.

use std::collections::BTreeSet;

use convoke_core::health::{Finding, Severity};
use futures_util::future::join_all;
use serde_json::Value;

use crate::{
    admin::check::{self, AccountInfo},
    base::{config::Config, error::Error, subjects::NodeSubjects},
    jetstream::{
        declare::{self, StreamInfo},
        diff::Differences,
        format, raise,
    },
    server::ServerAccess,
};

/// The streams and buckets of one node.
pub(super) struct Provision<'a> {
    pub(super) server: &'a ServerAccess,
    pub(super) config: &'a Config,
    pub(super) names: &'a NodeSubjects,
    pub(super) account: &'a AccountInfo,
    /// The inbox bucket and the claims bucket, if the node's stores share its connection.
    pub(super) buckets: &'a [Value],
}

impl Provision<'_> {
    /// Checks the server, raises limits and creates what is missing. It changes nothing until everything is checked.
    pub(super) async fn at_startup(&self) -> Result<(), Error> {
        let (inbox, config) = (&*self.server.requests, self.config);
        let mut findings = check::of_server(&self.server.link, config);
        findings.extend(check::of_account(self.account, config));
        self.refuse(&mut findings).map_err(Error::refused)?;
        let streams = self.streams();
        let mut found = self.survey(streams.iter().chain(self.buckets)).await?;
        self.server.health.hold_writes(false);
        let missing: Vec<_> = found
            .iter()
            .filter(|(_, stream)| stream.is_none())
            .map(|(wanted, _)| (*wanted).clone())
            .collect();
        findings.extend(check::of_capacity(inbox, self.account, &missing, config).await);
        self.refuse(&mut findings).map_err(Error::limit)?;
        found.retain(|(wanted, _)| {
            streams.contains(wanted) || self.buckets_to_declare(&missing).contains(wanted)
        });
        let existing: Vec<_> =
            found.iter().filter_map(|(wanted, stream)| Some((*wanted, stream.as_ref()?))).collect();
        raise::adopt(inbox, &self.names.namespace, &existing).await?;
        for (wanted, stream) in found {
            let stream = match stream {
                Some(stream) => stream,
                None => self.create(wanted).await?,
            };
            findings.extend(check::of_stream(wanted, &stream));
            findings.extend(check::of_consumers(self.account, &stream, config));
        }
        Finding::accept(&mut findings, &config.accept);
        for finding in findings.iter().filter(|finding| finding.severity > Severity::Fine) {
            tracing::warn!("{finding}");
        }
        Ok(())
    }

    async fn create(&self, wanted: &Value) -> Result<StreamInfo, Error> {
        let stream = declare::create(&self.server.requests, wanted).await?;
        declare::compare(wanted, &stream)?; // the server may have replaced a setting
        self.server.limits.note(self.names, &stream.config);
        tracing::info!(name = declare::name(wanted), "created the stream");
        Ok(stream)
    }

    /// Recreates missing streams. Only another storage format is a permanent failure, because the node is serving and an
    /// operator can fix the server.
    pub(super) async fn while_running(&self, logged: &mut BTreeSet<String>) -> Result<(), Error> {
        for wanted in self.review(logged).await? {
            declare::create(&self.server.requests, &wanted).await.map_err(Error::unavailable)?;
            let name = declare::name(&wanted);
            tracing::error!(name, "the stream was missing and has been recreated; its messages are lost");
        }
        Ok(())
    }

    /// Checks the storage format, logs how the streams differ, and returns the declarations of the missing ones.
    ///
    /// A running node raises nothing, or it would undo an operator's change. `logged` holds the differences that are in
    /// the log already.
    pub(super) async fn review(&self, logged: &mut BTreeSet<String>) -> Result<Vec<Value>, Error> {
        let (streams, mut missing, mut differing) = (self.streams(), Vec::new(), BTreeSet::new());
        for (wanted, stream) in self.survey(streams.iter()).await? {
            let Some(stream) = stream else {
                missing.push(wanted.clone());
                continue;
            };
            for field in Differences::of_stream(wanted, &stream.config).0 {
                let (stream, difference) = (declare::name(wanted), field.to_string());
                let key = format!("{stream} {difference}");
                if !logged.contains(&key) {
                    let next_startup = field.verdict;
                    tracing::warn!(
                        stream,
                        difference,
                        ?next_startup,
                        "a stream differs from this node's settings"
                    );
                }
                differing.insert(key);
            }
        }
        *logged = differing;
        Ok(missing)
    }

    /// Looks up the streams, and stops the node if their format is not for this release.
    async fn survey<'a>(
        &self,
        wanted: impl Iterator<Item = &'a Value>,
    ) -> Result<Vec<(&'a Value, Option<StreamInfo>)>, Error> {
        let (inbox, wanted) = (&*self.server.requests, wanted.collect::<Vec<_>>());
        let stop = |error| self.server.stop_at_format(error);
        format::check_namespace(inbox, &self.names.namespace).await.map_err(stop)?;
        let asked: Vec<_> = wanted.iter().map(|wanted| declare::look_up(inbox, wanted)).collect();
        let found: Vec<_> = join_all(asked).await.into_iter().map(|found| found.map_err(stop)).collect();
        let found = found.into_iter().collect::<Result<Vec<_>, _>>()?;
        found.iter().flatten().for_each(|stream| self.server.limits.note(self.names, &stream.config));
        Ok(wanted.into_iter().zip(found).collect())
    }

    fn streams(&self) -> Vec<Value> {
        declare::streams_for_account(self.config, self.names, self.account.requires_sizes(self.config))
    }

    /// The claims bucket comes last, so its existence shows that a startup got this far. From then on, the inbox bucket
    /// is left to its first use, as it is for a namespace that never needed one.
    fn buckets_to_declare(&self, missing: &[Value]) -> &[Value] {
        match self.buckets {
            _ if self.config.accept.iter().any(|name| name == check::BUCKETS) => &[],
            [.., claims] if !missing.contains(claims) => std::slice::from_ref(claims),
            all => all,
        }
    }

    fn refuse(&self, findings: &mut [Finding]) -> Result<(), String> {
        Finding::accept(findings, &self.config.accept);
        Finding::refusal(findings).map_or(Ok(()), Err)
    }
}
