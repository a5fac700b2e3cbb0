//! Says and hears who is there: the link between [`GroupMembership`] and the other nodes of the service.
//!
//! A node that is taken for gone and is not loses its ranges for nothing, and no more: see the module above.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use convoke_core::backend::{backoff::shortened, sync::Mutex};
use futures_util::StreamExt;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, MissedTickBehavior, interval_at},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    assign::MembersView,
    membership::{BEAT, GroupMembership, MemberPart},
};
use crate::{
    base::{subjects::NodeSubjects, task::spawn_owned},
    connection::{ServerConnection, fire::post},
};

/// The longest time that the subscription may wait for room.
const ROOM_WAIT: Duration = Duration::from_secs(2);

/// The nodes of a service that share groups.
#[derive(Debug)]
pub(crate) struct GroupMembers {
    pub(super) me: String,
    subject: String,
    membership: Mutex<GroupMembership>,
    beat_now: Notify,
    /// Counts changes of who is there.
    changed: watch::Sender<u64>,
}

impl GroupMembers {
    pub(crate) fn new(names: &NodeSubjects, instance: &str) -> Arc<Self> {
        let me = format!("{}/{instance}", names.node);
        Arc::new(Self {
            membership: Mutex::new(GroupMembership::new(me.clone(), Instant::now())),
            me,
            subject: names.members(),
            beat_now: Notify::new(),
            changed: watch::Sender::new(0),
        })
    }

    /// Says and hears for as long as the task is kept.
    pub(crate) fn listen(self: &Arc<Self>, link: Arc<ServerConnection>) -> AbortOnDropHandle<()> {
        spawn_owned(Arc::clone(self).run(link))
    }

    async fn run(self: Arc<Self>, link: Arc<ServerConnection>) {
        let mut beats = link.subscribe(&self.subject, ROOM_WAIT, BEAT).await;
        self.membership.lock().was_away(Instant::now());
        let mut state = link.watch();
        let mut breaks = state.borrow_and_update().breaks;
        // nodes that start together do not look at one time whether somebody has to speak
        let first = Instant::now() + 2 * shortened(BEAT) - BEAT;
        let mut ticks = interval_at(first, BEAT);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut ticked = Instant::now();
        loop {
            tokio::select! {
                beat = beats.next() => match beat {
                    Some(beat) => self.hear(&beat.payload),
                    None => return, // the connection was closed
                },
                () = self.beat_now.notified() => self.say(&link),
                _ = ticks.tick() => {
                    if ticked.elapsed() > 2 * BEAT {
                        self.membership.lock().was_away(Instant::now()); // this process stood still, and so did its clock for others
                    }
                    ticked = Instant::now();
                    self.say(&link);
                    self.forget_the_gone();
                }
                changed = state.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let known = std::mem::replace(&mut breaks, state.borrow_and_update().breaks);
                    if known != breaks || link.is_connected() {
                        self.membership.lock().was_away(Instant::now()); // what was said meanwhile did not reach us
                        self.say(&link);
                    }
                }
            }
        }
    }

    fn say(&self, link: &ServerConnection) {
        if !link.is_connected() {
            return; // it would be said late
        }
        let Some(beat) = self.membership.lock().beat(Instant::now()) else { return };
        let Ok(beat) = serde_json::to_vec(&beat) else { return };
        drop(post(link.client(), &self.subject.as_str().into(), None, Bytes::from(beat))); // one of many
    }

    fn hear(&self, beat: &[u8]) {
        let Ok(beat) = serde_json::from_slice(beat) else { return };
        if self.membership.lock().hear(beat, Instant::now()) {
            self.tell();
        }
    }

    fn forget_the_gone(&self) {
        let gone = self.membership.lock().gone(Instant::now());
        for member in &gone {
            tracing::info!(member, "a node missed its heartbeats; assuming it is down");
        }
        if !gone.is_empty() {
            self.tell();
        }
    }

    fn tell(&self) {
        self.changed.send_modify(|changes| *changes += 1);
    }

    pub(super) fn watch(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// Makes us a member of a group, or changes our part in it.
    pub(super) fn join(&self, group: &str, part: MemberPart) {
        if self.membership.lock().join(group, part) {
            self.beat_now.notify_one();
            self.tell();
        }
    }

    pub(super) fn leave(&self, group: &str) {
        self.membership.lock().leave(group);
        self.beat_now.notify_one();
    }

    /// The members of a group that are there, of which the record names some since a time.
    pub(super) fn view(
        &self,
        group: &str,
        named: &BTreeMap<String, Instant>,
        names_since: Instant,
    ) -> MembersView {
        self.membership.lock().view(group, named, names_since, Instant::now())
    }
}
