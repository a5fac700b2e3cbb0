//! Finds schema changes that break a message's senders or readers, including tighter limits such as `maxLength`.
use std::collections::HashSet;

use convoke_core::{
    MessageKind,
    description::{Contracts, MessageContract},
};
use serde_json::{Map, Value};

use super::alternative::Alternative;

/// What limits a value, and whether it is the most or the least.
const LIMITS: [(&str, bool); 6] = [
    ("minimum", false),
    ("maximum", true),
    ("minLength", false),
    ("maxLength", true),
    ("minItems", false),
    ("maxItems", true),
];

/// The changes from `kept` to `now` that break others or the service itself, each as a sentence.
///
/// `read_back` names the messages that the service handles or keeps.
pub(super) fn breaking(kept: &Contracts, now: &Contracts, read_back: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    for (name, old) in &kept.messages {
        let Some(new) = now.messages.get(name) else {
            found.push(format!("`{name}` was removed"));
            continue;
        };
        if old.kind != new.kind {
            found.push(format!("`{name}` was a {} and is a {}", old.kind.word(), new.kind.word()));
            continue;
        }
        if let (Some(old), Some(new)) = (&old.content_type, &new.content_type)
            && old != new
        {
            found.push(format!("`{name}` was {old} and is {new}"));
        }
        if old.idempotent && !new.idempotent {
            found.push(format!("`{name}` is no longer idempotent: each retry would run it again"));
        }
        for part in parts(name, old, new) {
            part.compare(kept, now, &mut found);
            // Jobs and idempotent commands store their outcomes. The new release reads those and its events, as it reads requests.
            if !part.sent && old.kind != MessageKind::Query && read_back.contains(&&**name) {
                let mut stored = Vec::new();
                Part { sent: true, ..part }.compare(kept, now, &mut stored);
                stored.retain(|change| !found.contains(change));
                found.extend(
                    stored
                        .iter()
                        .map(|change| format!("{change}, but the service must read the stored ones")),
                );
            }
        }
    }
    found
}

/// The payload, the reply or the refusal of a message, before and now.
struct Part<'a> {
    /// Such as `the reply to ..`.
    title: String,
    /// True if others send it, false if they read it.
    sent: bool,
    old: Option<&'a Value>,
    new: Option<&'a Value>,
}

fn parts<'a>(name: &str, old: &'a MessageContract, new: &'a MessageContract) -> [Part<'a>; 3] {
    let part = |title, sent, old: &'a Option<Value>, new: &'a Option<Value>| Part {
        title,
        sent,
        old: old.as_ref(),
        new: new.as_ref(),
    };
    [
        part(format!("`{name}`"), old.kind != MessageKind::Event, &old.payload, &new.payload),
        part(format!("the reply to `{name}`"), false, &old.reply, &new.reply),
        part(format!("the rejection of `{name}`"), false, &old.error, &new.error),
    ]
}

impl Part<'_> {
    fn compare(&self, kept: &Contracts, now: &Contracts, found: &mut Vec<String>) {
        let (Some(old), Some(new)) = (self.old, self.new) else {
            if self.old.is_some() {
                found.push(format!("{} no longer has a schema", self.title));
            }
            return;
        };
        let mut comparison =
            Comparison { title: &self.title, sent: self.sent, kept, now, seen: HashSet::new(), found };
        comparison.schemas(old, new, "");
    }
}

/// Compares two schemas, field by field.
struct Comparison<'a> {
    title: &'a str,
    sent: bool,
    kept: &'a Contracts,
    now: &'a Contracts,
    /// Pairs of schemas that are compared already, by their addresses: types may hold themselves.
    seen: HashSet<(*const Value, *const Value)>,
    found: &'a mut Vec<String>,
}

impl<'a> Comparison<'a> {
    fn schemas(&mut self, old: &'a Value, new: &'a Value, field: &str) {
        self.alternatives(&Alternative::all_of(old, self.kept), &Alternative::all_of(new, self.now), field);
        if new.get("$ref").is_some() {
            self.limits(old, new, field); // those next to the reference
        }
    }

    fn alternatives(&mut self, old: &[Alternative<'a>], new: &[Alternative<'a>], field: &str) {
        // Whoever reads must know each new alternative, and whoever sends may go on with each old one.
        let (each, known) = if self.sent { (old, new) } else { (new, old) };
        for one in each {
            let alike: Vec<_> = known.iter().filter(|known| known.covers(one)).collect();
            match alike[..] {
                [] => return self.found.push(self.another_type(field, old, new)),
                [known] => self.pair(one, known, field),
                _ => self.closest(one, &alike, field),
            }
        }
    }

    fn pair(&mut self, one: &Alternative<'a>, known: &Alternative<'a>, field: &str) {
        let (old, new) = if self.sent { (one, known) } else { (known, one) };
        self.fields(old.schema, new.schema, field);
    }

    /// Looks for one that fits among several that look alike, such as the variants of an untagged enum.
    fn closest(&mut self, one: &Alternative<'a>, alike: &[&Alternative<'a>], field: &str) {
        let mut fewest: Option<Vec<String>> = None;
        for known in alike {
            let (seen, before) = (self.seen.clone(), self.found.len());
            self.pair(one, known, field);
            let found = self.found.split_off(before);
            if found.is_empty() {
                return;
            }
            self.seen = seen;
            if fewest.as_ref().is_none_or(|fewest| found.len() < fewest.len()) {
                fewest = Some(found);
            }
        }
        self.found.extend(fewest.into_iter().flatten());
    }

    fn another_type(&self, field: &str, old: &[Alternative<'_>], new: &[Alternative<'_>]) -> String {
        let what =
            if field.is_empty() { self.title.to_owned() } else { format!("`{field}` of {}", self.title) };
        let shapes =
            |all: &[Alternative<'_>]| all.iter().map(|one| &*one.shape).collect::<Vec<_>>().join(" or ");
        format!("{what} was {} and is {}", shapes(old), shapes(new))
    }

    /// Whoever reads must have room for each number, and what others send must stay within what is taken.
    fn limits(&mut self, old: &Value, new: &Value, field: &str) {
        let what =
            if field.is_empty() { self.title.to_owned() } else { format!("`{field}` of {}", self.title) };
        if let (Some(old_range), Some(new_range)) = (range(old), range(new)) {
            let (inner, outer) = if self.sent { (old_range, new_range) } else { (new_range, old_range) };
            if inner.0 < outer.0 || inner.1 > outer.1 {
                let format = |schema: &Value| schema["format"].as_str().unwrap_or_default().to_owned();
                return self.found.push(format!("{what} was {} and is {}", format(old), format(new)));
            }
        }
        for (keyword, is_most) in LIMITS.into_iter().filter(|_| self.sent) {
            let of = |schema: &Value| schema.get(keyword).and_then(Value::as_f64);
            let Some(now) = of(new) else { continue };
            let is_tighter = of(old).is_none_or(|before| if is_most { now < before } else { now > before });
            let is_of_type =
                range(new).is_some_and(|(least, most)| now == if is_most { most } else { least } as f64);
            if is_tighter && !is_of_type {
                self.found.push(format!("{what} now has the {keyword} {now}"));
            }
        }
        if let Some(pattern) = new.get("pattern").filter(|now| self.sent && old.get("pattern") != Some(now)) {
            self.found.push(format!("{what} now has the pattern {pattern}"));
        }
        let (each, known) = if self.sent { (old, new) } else { (new, old) };
        if known.get("patternProperties").is_some() && each.get("patternProperties").is_none() {
            self.found.push(format!("{what} now has keys of another type"));
        }
    }

    /// Compares what two schemas of one shape have in them.
    fn fields(&mut self, old: &'a Value, new: &'a Value, field: &str) {
        if !self.seen.insert((old, new)) {
            return;
        }
        if let (Some(old), Some(new)) = (elements(old), elements(new)) {
            self.schemas(old, new, &format!("{field}[]"));
        }
        for (place, (old, new)) in list(old, "prefixItems").zip(list(new, "prefixItems")).enumerate() {
            self.schemas(old, new, &format!("{field}[{place}]"));
        }
        // Several flattened enums.
        list(old, "allOf").zip(list(new, "allOf")).for_each(|(old, new)| self.schemas(old, new, field));
        let flattened = (Alternative::flattened(old, self.kept), Alternative::flattened(new, self.now));
        if !flattened.0.is_empty() && !flattened.1.is_empty() {
            self.alternatives(&flattened.0, &flattened.1, field);
        } else if self.sent && !flattened.1.is_empty() {
            self.alternatives(
                &[Alternative { shape: "object".to_owned(), schema: old }],
                &flattened.1,
                field,
            );
        }
        self.limits(old, new, field);
        let (old_fields, new_fields) = (properties(old), properties(new));
        let path = |name: &str| if field.is_empty() { name.to_owned() } else { format!("{field}.{name}") };
        for (name, old_field) in old_fields.into_iter().flatten() {
            match new_fields.and_then(|fields| fields.get(name)) {
                Some(new_field) => self.schemas(old_field, new_field, &path(name)),
                None if !self.sent => {
                    self.found.push(format!("{} no longer has `{}`", self.title, path(name)))
                }
                None if new.get("additionalProperties") == Some(&Value::Bool(false)) => {
                    self.found.push(format!("{} no longer accepts `{}`", self.title, path(name)))
                }
                None => {}
            }
        }
        if self.sent {
            for name in required(new).filter(|name| !required(old).any(|known| known == *name)) {
                self.found.push(format!("{} now requires `{}`", self.title, path(name)));
            }
        } else {
            let there = |name: &&str| new_fields.is_some_and(|fields| fields.contains_key(*name));
            for name in required(old).filter(there).filter(|name| !required(new).any(|known| known == *name))
            {
                self.found.push(format!("{} may now omit `{}`", self.title, path(name)));
            }
        }
    }
}

/// The whole numbers that a schema allows.
fn range(schema: &Value) -> Option<(i128, i128)> {
    let format = schema.get("format")?.as_str()?;
    let (is_signed, bits) = match format.strip_prefix("uint") {
        Some(bits) => (false, bits),
        None => (true, format.strip_prefix("int")?),
    };
    // 128 bits do not fit, and only need to compare as wider than 64.
    let bits = if bits.is_empty() { 64 } else { bits.parse::<u32>().ok()?.clamp(1, 126) };
    Some(if is_signed { (-(1 << (bits - 1)), (1 << (bits - 1)) - 1) } else { (0, (1 << bits) - 1) })
}

/// The schema of an array's items or of a map's values. A map with numbers as keys has a pattern for them.
fn elements(schema: &Value) -> Option<&Value> {
    let of_pattern = || schema.get("patternProperties")?.as_object()?.values().next();
    schema.get("items").or_else(of_pattern).or_else(|| schema.get("additionalProperties"))
}

fn list<'a>(schema: &'a Value, keyword: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    schema.get(keyword).and_then(Value::as_array).into_iter().flatten()
}

fn properties(schema: &Value) -> Option<&Map<String, Value>> {
    schema.get("properties")?.as_object()
}

fn required(schema: &Value) -> impl Iterator<Item = &str> {
    list(schema, "required").filter_map(Value::as_str)
}
