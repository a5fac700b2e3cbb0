use std::io;

use tokio::time::Instant;

use super::MemberConversation;
use crate::engine::net::channel::ConnectionPurpose;
use crate::engine::net::frame::WireFrame;
use crate::engine::net::kind::FrameKind;
use crate::engine::net::service::{MemberService, ReceiveSnapshot};
use crate::engine::net::snapshot::{SnapshotBegin, SnapshotChunk};

/// Snapshots, one after the other. Whoever begins a new one has given up the one before.
pub(super) async fn serve(mut conversation: MemberConversation) -> io::Result<()> {
    let mut arriving: Option<IncomingSnapshot> = None;
    loop {
        let idle_at = Instant::now() + conversation.idle;
        let Some((ticket, frame)) =
            super::next(&mut conversation.frames, ConnectionPurpose::Snapshot, idle_at).await?
        else {
            return Ok(());
        };
        if frame.kind == FrameKind::SnapshotBegin {
            drop(arriving.take());
            let (begun, answer) = begin(&*conversation.service, ticket, &frame).await;
            arriving = begun;
            conversation.replies.finish(FrameKind::Answer, ticket, answer).await?;
            continue;
        }
        // What still comes for a transfer that failed was sent before its sender knew.
        let Some(transfer) = arriving.take_if(|transfer| transfer.ticket == ticket) else { continue };
        if frame.kind == FrameKind::SnapshotEnd {
            let installed = transfer.end(&frame).await;
            conversation.replies.finish(FrameKind::Answer, ticket, installed).await?;
            continue;
        }
        match transfer.chunk(&frame).await {
            Ok(transfer) => {
                conversation.replies.send(FrameKind::Answer, ticket, &transfer.stored).await?;
                arriving = Some(transfer);
            }
            Err(error) => {
                conversation.replies.finish::<u64>(FrameKind::Answer, ticket, Err(error.to_string())).await?
            }
        }
    }
}

/// A snapshot that is not complete. Dropped, it leaves nothing.
struct IncomingSnapshot {
    ticket: u64,
    begin: SnapshotBegin,
    stored: u64,
    to: Box<dyn ReceiveSnapshot>,
}

async fn begin(
    service: &dyn MemberService,
    ticket: u64,
    frame: &WireFrame,
) -> (Option<IncomingSnapshot>, Result<u64, String>) {
    let begun = async {
        let begin: SnapshotBegin = frame.read()?;
        let to = service.receive().await?;
        Ok::<_, io::Error>(IncomingSnapshot { ticket, begin, stored: 0, to })
    };
    match begun.await {
        Ok(arriving) => {
            let SnapshotBegin { bytes, meta, .. } = &arriving.begin;
            tracing::info!(bytes, last = ?meta.last_log_id, "receiving a snapshot");
            (Some(arriving), Ok(0))
        }
        Err(error) => (None, Err(error.to_string())),
    }
}

impl IncomingSnapshot {
    async fn chunk(mut self, frame: &WireFrame) -> io::Result<Self> {
        let SnapshotChunk { offset, data } = frame.read()?;
        let end = offset.saturating_add(data.len() as u64);
        if offset != self.stored || end > self.begin.bytes {
            let SnapshotBegin { bytes, .. } = self.begin;
            let why =
                format!("received bytes {offset} to {end} of {bytes}, but expected offset {}", self.stored);
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        self.to.write(data).await?;
        self.stored = end;
        Ok(self)
    }

    async fn end(
        self,
        frame: &WireFrame,
    ) -> Result<openraft::raft::SnapshotResponse<crate::engine::types::Types>, String> {
        let bytes: u64 = frame.read().map_err(|error| error.to_string())?;
        if bytes != self.begin.bytes || bytes != self.stored {
            let announced = self.begin.bytes;
            return Err(format!(
                "received {} of {announced} bytes, but the sender reported {bytes}",
                self.stored
            ));
        }
        self.to.install(self.begin.vote, self.begin.meta).await
    }
}
