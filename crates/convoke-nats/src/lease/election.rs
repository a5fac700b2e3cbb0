//! Takes the lease when it is free, and keeps it.

use std::{sync::Arc, time::Duration};

use async_nats::{Message, header::NATS_SEQUENCE};
use bytes::Bytes;
use convoke_core::{
    backend::format::{NewerFormat, RecordFormat},
    codec::Codec,
};
use futures_util::StreamExt;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use uuid::Uuid;

use super::{
    record::{LeaseRecord, LeaseState, SeenLease},
    standing::{HeldLease, LeaseStanding},
};
use crate::{
    base::{error::Error, subjects::NodeSubjects},
    connection::health::{self, ServerStanding},
    server::ServerAccess,
    stores::NodeRecords,
    wire,
};

const FORMAT: RecordFormat = RecordFormat::new("lease", 1);
/// The lease is renewed so often in its time.
const RENEWALS: u32 = 3;
/// The part of a lease by which it ends earlier for its holder: clocks differ in their speed, and what runs for the leader
/// takes a moment to stop.
const MARGIN: u32 = 8;
/// The longest time that NATS may take to answer before it is asked again, and the pause before that.
const ANSWER_MAX: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(50);

pub(super) struct LeaseElection {
    server: ServerAccess,
    names: NodeSubjects,
    records: NodeRecords,
    run: Uuid,
    ttl: Duration,
    http: Option<String>,
    seen: SeenLease,
    /// Set while the record is a newer release's. Nothing then says when it ends, so it is never taken.
    newer: Option<NewerFormat>,
    standing: Arc<LeaseStanding>,
}

impl LeaseElection {
    pub(super) fn new(
        server: ServerAccess,
        names: NodeSubjects,
        ttl: Duration,
        http: Option<String>,
        standing: Arc<LeaseStanding>,
    ) -> Self {
        let records = NodeRecords::new(&server.link, &server.requests, &names.nodes_bucket());
        let run = Uuid::now_v7();
        let seen = SeenLease::new(run, ttl);
        Self { server, names, records, run, ttl, http, seen, newer: None, standing }
    }

    /// Runs until the connection is closed. A node that takes no more work leads no more, however that came.
    pub(super) async fn run(self) {
        let (work, standing) = (Arc::clone(&self.server.work), Arc::clone(&self.standing));
        let left = async {
            work.leaving.cancelled().await;
            standing.leaving.cancel();
            std::future::pending().await
        };
        tokio::select! {
            () = left => {}
            () = self.elect() => standing.end(),
        }
    }

    async fn elect(mut self) {
        let mut server = self.server.health.watch();
        // the bucket is declared then, and no other node that lives has our id
        if server.wait_for(|standing| *standing == ServerStanding::Ready).await.is_err() {
            return;
        }
        while let Some(held) = self.follow().await {
            self.lead(held).await;
        }
    }

    /// Follows who leads until this node has the lease. `None`: the connection was closed.
    async fn follow(&mut self) -> Option<HeldLease> {
        let mut news = self.server.link.subscribe(&self.names.lease_news(), ANSWER_MAX, PAUSE).await;
        let (mut link, standing) = (self.server.link.watch(), Arc::clone(&self.standing));
        let mut stale = true;
        loop {
            let now = Instant::now();
            standing.follow(self.seen.leadership(&self.names.node, now));
            if stale {
                stale = self.read().await.is_err();
                continue;
            }
            let free = self.seen.free_at <= now;
            tokio::select! {
                told = news.next() => self.hear(&told?),
                _ = link.changed() => stale = true, // what was told meanwhile did not reach us
                () = sleep_until(self.seen.free_at), if !free => {}
                () = standing.may_take(), if free && self.newer.is_none() && !standing.leaving.is_cancelled() => match self.take().await {
                    None => stale = true,
                    held => return held,
                },
            }
        }
    }

    /// Leads until the lease is over or given back.
    async fn lead(&mut self, mut held: HeldLease) {
        let standing = Arc::clone(&self.standing);
        if !standing.leaving.is_cancelled() {
            standing.begin(held);
            tracing::info!(term = held.term, "this node became the leader");
        }
        loop {
            tokio::select! {
                biased;
                () = standing.leaving.cancelled() => break,
                () = sleep_until(held.until) => break,
                renewed = self.renewed(held) => match renewed {
                    Some(renewed) => held = renewed,
                    None => break,
                },
            }
            standing.renew(held);
        }
        standing.end();
        if standing.leaving.is_cancelled() {
            tokio::select! {
                () = self.give_back(held.term) => tracing::info!(term = held.term, "leadership was released"),
                () = sleep_until(held.until) => {} // others take it by themselves
            }
        } else {
            tracing::warn!(term = held.term, "this node lost leadership: its lease was not renewed in time");
        }
        standing.over();
    }

    /// Waits until the lease is to be renewed, and renews it. `None`: another node has it.
    async fn renewed(&mut self, held: HeldLease) -> Option<HeldLease> {
        sleep_until(held.since + self.ttl / RENEWALS).await;
        self.write_own(LeaseState::Renewed, held.term).await
    }

    async fn give_back(&mut self, term: u64) {
        self.standing.idle().await;
        self.write_own(LeaseState::Returned, term).await;
    }

    /// Begins a term, if nobody else does. The lease may be over when it is confirmed.
    async fn take(&mut self) -> Option<HeldLease> {
        let taken = self.write(LeaseState::Taken, self.seen.term.saturating_add(1)).await.ok().flatten();
        taken.filter(|held| Instant::now() < held.until)
    }

    /// Writes over what this node wrote last, confirmed or not. `None`: another node has written.
    async fn write_own(&mut self, state: LeaseState, term: u64) -> Option<HeldLease> {
        loop {
            match self.write(state, term).await {
                Ok(None) => {}
                Ok(written) => return written,
                Err(_) => continue,
            }
            if self.read().await.is_ok() && (self.seen.is_anothers() || self.newer.is_some()) {
                return None;
            }
        }
    }

    /// Writes over the record that was seen last. `None`: there is another one by now, perhaps ours.
    async fn write(&mut self, state: LeaseState, term: u64) -> Result<Option<HeldLease>, Error> {
        let since = Instant::now();
        let record = LeaseRecord {
            state,
            term,
            node: self.names.node.clone(),
            run: self.run,
            http: self.http.clone(),
            ttl_ms: u64::try_from(self.ttl.as_millis()).unwrap_or(u64::MAX),
        };
        let content = Bytes::from(serde_json::to_vec(&record).map_err(Error::refused)?);
        let (subject, deadline) = (self.names.lease_record(), since + self.answer_max());
        let written =
            self.records.replace(&subject, self.seen.revision.unwrap_or(0), content, deadline).await;
        let Some(revision) = self.answered(written).await? else { return Ok(None) };
        let term = record.term(revision);
        self.seen.see(revision, Some(record), Instant::now());
        Ok(Some(HeldLease { term, revision, since, until: since + self.ttl - self.ttl / MARGIN }))
    }

    async fn read(&mut self) -> Result<(), Error> {
        let subject = self.names.lease_record();
        let read = timeout(self.answer_max(), self.records.latest(&subject)).await;
        let read = read.unwrap_or_else(|_| Err(Error::unavailable("NATS is not responding")));
        let (revision, content) =
            self.answered(read).await?.map_or((0, Bytes::new()), |record| (record.revision, record.content));
        self.see(revision, &content);
        Ok(())
    }

    /// The server tells what it stored.
    fn hear(&mut self, told: &Message) {
        let revision = wire::number(told, NATS_SEQUENCE).unwrap_or(0);
        if Some(revision) > self.seen.revision {
            self.see(revision, &told.payload);
        }
    }

    /// A record that was removed, or that nobody can read, says nothing about who leads.
    fn see(&mut self, revision: u64, content: &[u8]) {
        let was_newer = self.newer.is_some();
        self.newer = FORMAT.check(self.names.lease_record(), Codec::Json, content).err();
        match &self.newer {
            Some(newer) => {
                self.server.health.newer_records.report(newer);
                self.standing.trouble(newer.to_string());
            }
            None if was_newer => self.standing.fine(),
            None => {}
        }
        let record = serde_json::from_slice(content).ok().filter(|_| self.newer.is_none());
        self.seen.see(revision, record, Instant::now());
    }

    /// Notes whether NATS answered. After a failure there is a pause, and the streams are looked at again.
    async fn answered<T>(&self, answer: Result<T, Error>) -> Result<T, Error> {
        match &answer {
            Ok(_) => self.standing.fine(),
            Err(error) => {
                let link = &self.server.link;
                let why = if link.is_connected() { error.to_string() } else { health::unreachable(link) };
                self.standing.trouble(why);
                self.server.health.recheck();
                sleep(PAUSE).await;
            }
        }
        answer
    }

    /// Several attempts fit into a lease.
    fn answer_max(&self) -> Duration {
        ANSWER_MAX.min(self.ttl / RENEWALS)
    }
}
