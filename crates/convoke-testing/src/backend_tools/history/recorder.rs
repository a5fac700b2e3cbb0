use convoke_core::backend::sync::Mutex;

use super::Operation;

/// Records clients' calls and results in the order in which they happen in this process.
///
/// Record a call before you send it, and its result after it arrives.
#[derive(Debug)]
pub struct Recorder<C, A> {
    log: Mutex<OperationLog<C, A>>,
}

#[derive(Debug)]
struct OperationLog<C, A> {
    events: u64,
    /// Empty where one was refused: the others keep their places.
    operations: Vec<Option<Operation<C, A>>>,
}

/// An in-flight call. If you drop it without a result, its outcome is unknown.
#[derive(Debug)]
#[must_use = "a call without an answer is one that may have been done"]
pub struct Pending<'a, C, A> {
    recorder: &'a Recorder<C, A>,
    place: usize,
}

impl<C, A> Default for Recorder<C, A> {
    fn default() -> Self {
        Self::new()
    }
}

impl<C, A> Recorder<C, A> {
    /// Creates an empty recorder.
    #[must_use]
    pub fn new() -> Self {
        Self { log: Mutex::new(OperationLog { events: 0, operations: Vec::new() }) }
    }

    /// Records the start of a call.
    pub fn call(&self, client: u64, key: impl Into<String>, call: C) -> Pending<'_, C, A> {
        let place = self.with(|log| {
            log.events += 1;
            let called = log.events;
            log.operations.push(Some(Operation { client, key: key.into(), call, called, returned: None }));
            log.operations.len() - 1
        });
        Pending { recorder: self, place }
    }

    /// Records an operation that may take effect at any later time, or never.
    pub fn may(&self, client: u64, key: impl Into<String>, call: C) {
        drop(self.call(client, key, call));
    }

    /// Returns the current logical time, for constructing an operation manually.
    pub fn moment(&self) -> u64 {
        self.with(|log| {
            log.events += 1;
            log.events
        })
    }

    /// Returns the number of calls, excluding rejected ones.
    #[must_use]
    pub fn len(&self) -> usize {
        self.with(|log| log.operations.iter().flatten().count())
    }

    /// Returns `true` if there was no call yet.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the operations recorded so far.
    #[must_use]
    pub fn operations(&self) -> Vec<Operation<C, A>>
    where
        C: Clone,
        A: Clone,
    {
        self.with(|log| log.operations.iter().flatten().cloned().collect())
    }

    fn with<T>(&self, look: impl FnOnce(&mut OperationLog<C, A>) -> T) -> T {
        look(&mut self.log.lock()) // each change is one push
    }
}

impl<C, A> Pending<'_, C, A> {
    /// Records the call's result.
    pub fn returned(self, answer: A) {
        self.recorder.with(|log| {
            log.events += 1;
            let operation =
                log.operations[self.place].as_mut().expect("only an answer or a refusal takes the place");
            operation.returned = Some((log.events, answer));
        });
    }

    /// Records that the call definitely had no effect, which removes it from the history.
    pub fn refused(self) {
        self.recorder.with(|log| log.operations[self.place] = None);
    }
}
