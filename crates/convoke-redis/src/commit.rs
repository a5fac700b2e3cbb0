//! An application's own writes, made in one step with the outcome of its handler.

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use convoke_core::backend::store::StoreError;

use crate::claims::ms;
use crate::script::ScriptCall;
use crate::slot::Slot;

/// Conditions and writes of all commits of one handler.
const PARTS_MAX: usize = 512;
/// Bytes of the keys and values of all commits of one handler.
const BYTES_MAX: usize = 4 * 1024 * 1024;
/// The fields of one `hash_set` or `hash_remove`. Redis serves nobody else while it writes them.
const FIELDS_MAX: usize = 10_000;
/// The values of one command in the script. Lua's `unpack` takes fewer than 8,000. It is even, so that a field stays with its value.
const COMMAND_VALUES_MAX: usize = 4096;

/// Redis writes that are committed atomically with a handler's outcome and staged messages. Pass them to
/// `cx.commit_with`.
///
/// If a condition fails, nothing is written and the handler runs again after a short backoff, without using an
/// attempt. Read the key in the handler: if it stages the same failing conditions 16 times in a row, that is a fault.
/// A condition sees the writes of the handler's earlier `Commit`s. A write to a key
/// of a different type fails, and nothing is written.
///
/// ```
/// # use convoke_core::{Context, backend::store::StoreError};
/// # fn reserve(cx: &Context, redis: convoke_redis::Connection, sku: &str) -> Result<(), StoreError> {
/// use convoke_redis::Commit;
///
/// let stock = redis.key(format!("stock:{sku}"));
/// cx.commit_with(Commit::new().if_at_least(&stock, 2).add(&stock, -2))?; // applied once per command
/// # Ok(())
/// # }
/// ```
///
/// On Redis Cluster, a commit can use only the outcome's hash slot. Every key must contain the tag from
/// `cx.commit_tag()`, as in `format!("orders:{tag}:order:{}", cx.id())`.
#[doc(alias = "transaction")]
#[derive(Clone, Default)]
#[must_use = "nothing is written until it is passed to `cx.commit_with`"]
pub struct Commit {
    conditions: Vec<CommitPart>,
    writes: Vec<CommitPart>,
}

#[derive(Clone, Hash)]
struct CommitPart {
    key: String,
    what: &'static str,
    values: Vec<Vec<u8>>,
}

impl Commit {
    /// Creates an empty commit.
    pub fn new() -> Self {
        Self::default()
    }

    /// Requires that the key does not exist.
    pub fn if_absent(self, key: &str) -> Self {
        self.when(key, "absent", ["", ""])
    }

    /// Requires that the key exists.
    pub fn if_present(self, key: &str) -> Self {
        self.when(key, "present", ["", ""])
    }

    /// Requires that a string has this value.
    pub fn if_value(self, key: &str, value: impl AsRef<[u8]>) -> Self {
        self.when(key, "value", [value.as_ref(), b""])
    }

    /// Requires that a hash field has this value.
    pub fn if_field(self, key: &str, field: &str, value: impl AsRef<[u8]>) -> Self {
        self.when(key, "field", [field.as_bytes(), value.as_ref()])
    }

    /// Requires that an integer is at least `least`. A missing key counts as 0.
    pub fn if_at_least(self, key: &str, least: i64) -> Self {
        self.when(key, "at_least", [least.to_string().as_str(), ""])
    }

    /// Adds to an integer. A missing key counts as 0. The commit fails if the result would be beyond ±2^53.
    pub fn add(self, key: &str, amount: i64) -> Self {
        self.then(key, "INCRBY", [amount.to_string()])
    }

    /// Sets a string.
    pub fn set(self, key: &str, value: impl AsRef<[u8]>) -> Self {
        self.then(key, "SET", [value])
    }

    /// Deletes a key of any type.
    pub fn delete(self, key: &str) -> Self {
        self.then(key, "DEL", [""; 0])
    }

    /// Sets fields of a hash.
    pub fn hash_set(self, key: &str, fields: &[(&str, &[u8])]) -> Self {
        let values = fields.iter().flat_map(|(field, value)| [field.as_bytes(), *value]);
        self.then(key, "HSET", values)
    }

    /// Removes fields of a hash.
    pub fn hash_remove(self, key: &str, fields: &[&str]) -> Self {
        self.then(key, "HDEL", fields)
    }

    /// Adds a member to a sorted set, or updates its score.
    pub fn sorted_add(self, key: &str, score: f64, member: impl AsRef<[u8]>) -> Self {
        self.then(key, "ZADD", [score.to_string().as_bytes(), member.as_ref()])
    }

    /// Removes a member of a sorted set.
    pub fn sorted_remove(self, key: &str, member: impl AsRef<[u8]>) -> Self {
        self.then(key, "ZREM", [member])
    }

    /// Adds a member to a set.
    pub fn set_add(self, key: &str, member: impl AsRef<[u8]>) -> Self {
        self.then(key, "SADD", [member])
    }

    /// Removes a member of a set.
    pub fn set_remove(self, key: &str, member: impl AsRef<[u8]>) -> Self {
        self.then(key, "SREM", [member])
    }

    /// Sets a key's TTL.
    pub fn expire(self, key: &str, after: Duration) -> Self {
        self.then(key, "PEXPIRE", [ms(after).to_string()])
    }

    fn when<V: AsRef<[u8]>>(mut self, key: &str, what: &'static str, values: [V; 2]) -> Self {
        self.conditions.push(CommitPart::new(key, what, values));
        self
    }

    fn then<V: AsRef<[u8]>>(
        mut self,
        key: &str,
        what: &'static str,
        values: impl IntoIterator<Item = V>,
    ) -> Self {
        self.writes.push(CommitPart::new(key, what, values));
        self
    }

    /// All conditions and writes.
    fn parts(&self) -> impl Iterator<Item = &CommitPart> {
        self.conditions.iter().chain(&self.writes)
    }

    /// Checks that all commits of one handler are within their bounds together.
    pub(crate) fn check_all(commits: &[&Self]) -> Result<(), StoreError> {
        let parts = || commits.iter().flat_map(|commit| commit.parts());
        if parts().count() > PARTS_MAX {
            return Err(StoreError::refused(format!(
                "a handler may commit at most {PARTS_MAX} conditions and writes"
            )));
        }
        if parts().map(CommitPart::bytes).sum::<usize>() > BYTES_MAX {
            return Err(StoreError::refused(format!(
                "the writes of a handler may have at most {BYTES_MAX} bytes"
            )));
        }
        commits.iter().try_for_each(|commit| commit.check())
    }

    fn check(&self) -> Result<(), StoreError> {
        if let Some(empty) = self.writes.iter().find(|part| part.values.is_empty() && part.what != "DEL") {
            return Err(StoreError::refused(format!("{} of {:?} writes nothing", empty.what, empty.key)));
        }
        let fields = |part: &CommitPart| part.values.len() / if part.what == "HSET" { 2 } else { 1 };
        if self.writes.iter().any(|part| fields(part) > FIELDS_MAX) {
            return Err(StoreError::refused(format!(
                "a write may have at most {FIELDS_MAX} fields of a hash"
            )));
        }
        if self.writes.iter().any(|part| part.what == "ZADD" && part.values[0] == b"NaN") {
            return Err(StoreError::refused("the score of a sorted set must not be NaN"));
        }
        if self.parts().next().is_none() {
            return Err(StoreError::refused("these writes name no key"));
        }
        Ok(())
    }

    /// The slot of its keys in a Redis Cluster, when it is one, of so many.
    pub(crate) fn slot(&self, slots: u16) -> Result<Slot, StoreError> {
        let mut slot = None;
        for CommitPart { key, .. } in self.parts() {
            let found = Slot::of(key).filter(|slot| slot.number() < slots).ok_or_else(|| {
                let why =
                    "has no hash tag of the stores: in a Redis Cluster, include `cx.commit_tag()` in it";
                StoreError::refused(format!("the key {key:?} {why}"))
            })?;
            if *slot.get_or_insert(found) != found {
                return Err(StoreError::refused(format!(
                    "the key {key:?} has a different hash tag than the previous key"
                )));
            }
        }
        slot.ok_or_else(|| StoreError::refused("these writes name no key"))
    }

    /// Adds its keys to those of a script.
    pub(crate) fn add_keys<'a>(&'a self, keys: &mut Vec<&'a str>) {
        for part in self.parts() {
            if !keys.contains(&&*part.key) {
                keys.push(&part.key);
            }
        }
    }

    /// Adds its conditions and then its writes to the arguments of a script that has these keys.
    pub(crate) fn add_parts<'a>(&self, call: ScriptCall<'a>, keys: &[&str]) -> ScriptCall<'a> {
        self.commands().fold(call, |call, (CommitPart { key, what, .. }, values)| {
            let known = keys.iter().position(|known| known == key).expect("`add_keys` added it");
            let call = call.text(known + 1).text(what).text(values.len());
            values.iter().fold(call, |call, value| call.bytes(value))
        })
    }

    /// The number of parts that `add_parts` adds.
    pub(crate) fn len(&self) -> usize {
        self.commands().count()
    }

    /// All conditions and writes with their values. A write of many fields becomes several.
    fn commands(&self) -> impl Iterator<Item = (&CommitPart, &[Vec<u8>])> {
        self.parts().flat_map(|part| {
            let without_values = part.values.is_empty().then_some(&part.values[..]);
            part.values.chunks(COMMAND_VALUES_MAX).chain(without_values).map(move |values| (part, values))
        })
    }

    pub(crate) fn conditions_digest<'a>(commits: impl Iterator<Item = &'a Self>) -> u64 {
        let mut digest = DefaultHasher::new();
        commits.for_each(|commit| commit.conditions.hash(&mut digest));
        digest.finish()
    }
}

impl CommitPart {
    fn new<V: AsRef<[u8]>>(key: &str, what: &'static str, values: impl IntoIterator<Item = V>) -> Self {
        let values = values.into_iter().map(|value| value.as_ref().to_vec()).collect();
        Self { key: key.to_owned(), what, values }
    }

    fn bytes(&self) -> usize {
        self.key.len() + self.values.iter().map(Vec::len).sum::<usize>()
    }
}

impl fmt::Debug for Commit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Values may be secrets.
        f.debug_set().entries(self.writes.iter().map(|part| (part.what, &part.key))).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(commit: Commit, expected: Result<u16, &str>) {
        match (Commit::check_all(&[&commit]).and_then(|()| commit.slot(64)), expected) {
            (Ok(slot), Ok(number)) => assert_eq!(slot.number(), number),
            (Err(error), Err(text)) => assert!(error.to_string().contains(text), "{error}"),
            (found, _) => panic!("{found:?} is not {expected:?}"),
        }
    }

    #[test]
    fn all_keys_carry_one_tag_of_ours() {
        check(Commit::new().if_absent("a:{p07}").set("b:{p07}:c", "x"), Ok(7));
        check(Commit::new().set("a:{p07}", "x").delete("b:{p08}"), Err("a different hash tag"));
        check(Commit::new().set("a", "x"), Err("has no hash tag"));
        check(Commit::new().set("a:{p64}", "x"), Err("has no hash tag"));
        check(Commit::new(), Err("no key"));
    }

    #[test]
    fn a_commit_is_bounded() {
        let many = (0..=PARTS_MAX).fold(Commit::new(), |commit, _| commit.set_add("a:{p01}", "x"));
        check(many, Err("at most 512"));
        check(Commit::new().set("a:{p01}", vec![0; BYTES_MAX]), Err("bytes"));
        check(Commit::new().hash_set("a:{p01}", &[]), Err("writes nothing"));
        check(Commit::new().sorted_add("a:{p01}", f64::NAN, "m"), Err("NaN"));
    }
}
