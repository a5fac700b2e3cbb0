//! Checks that NATS, Redis and databases meet the nodes' requirements.
use std::fmt::Write as _;

use convoke_core::{
    Profile,
    health::{Finding, Severity},
};
use serde::Serialize;

use crate::{
    CommandFailure,
    database::{self, DatabaseFlag},
    print::{safe, wrapped},
    settings::{self, Settings},
    standalone,
};

#[doc(hidden)]
pub use crate::old_names::doctor::*;

/// A terminal of the usual width.
const WIDTH: usize = 80;
/// The finding that NATS has no room for the buckets of its stores.
const NATS_BUCKETS: &str = "nats.buckets";
/// The finding that nobody has confirmed that NATS syncs each write.
const NATS_SYNC: &str = "nats.sync_interval";
/// The finding that Postgres is a standby, or is read-only for another reason.
const POSTGRES_READ_ONLY: &str = "postgres.read_only";

/// The findings, with the broker's first.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct DoctorReport {
    /// The profile that the servers were checked against.
    pub profile: Profile,
    /// The namespace that was checked.
    pub namespace: String,
    /// The number of errors. Any error makes a node fail at startup, or keeps it from becoming ready.
    pub errors: usize,
    /// The number of warnings.
    pub warnings: usize,
    /// The results of all checks, including those that passed.
    pub findings: Vec<Finding>,
}

/// Checks NATS, and also Redis and the database if they are configured. An unreachable server is a finding.
///
/// NATS is left out if it is not configured and all services of the database run without it.
///
/// # Errors
/// Returns an error if the settings or flags are invalid.
pub async fn examine(settings: &Settings, database: &DatabaseFlag) -> Result<DoctorReport, CommandFailure> {
    let redis = async {
        match &settings.redis {
            Some(config) => found("redis", convoke_redis::check(config).await.map_err(CommandFailure::from)),
            None => Ok(Vec::new()),
        }
    };
    let standalone = standalone::database_without_nats(settings, database).await;
    let mut url = database.or_configured(settings);
    // A service may use `DATABASE_URL` for a database that holds none of Convoke's tables.
    if let (None, None, Some(variable)) = (&database.database, &settings.database.url, &url)
        && database::pairings(variable, &settings.namespace).await.unwrap_or_default().is_empty()
    {
        url = None;
    }
    let url = url.as_ref();
    let sql = async {
        match url {
            Some(url) => found("database", database::check(url, settings.profile).await),
            None => Ok(Vec::new()),
        }
    };
    let nats = settings::nats(settings);
    let broker = async {
        if standalone.is_some() { Ok(Vec::new()) } else { convoke_nats::check(&nats, &settings.stores).await }
    };
    let (checked, redis, sql) = tokio::join!(broker, redis, sql);
    let mut findings = found("nats", checked.map_err(CommandFailure::from))?;
    findings.iter_mut().for_each(warn_of_power_failure);
    Finding::accept(&mut findings, &nats.accept);
    if settings.redis.is_some() || url.is_some() {
        // Nodes with another store create no buckets, but other services in the namespace may.
        let buckets = findings.iter_mut().filter(|finding| finding.name == Some(NATS_BUCKETS));
        buckets.for_each(|finding| finding.severity = finding.severity.min(Severity::Warning));
    }
    findings.extend(redis?);
    findings.extend(sql?);
    if url.is_none() && std::env::var_os("DATABASE_URL").is_some_and(|url| !url.is_empty()) {
        let unchecked = Finding::warning("database", "`DATABASE_URL` is set, and was not checked");
        findings.push(unchecked.remedy("if the nodes use it as their store, pass it with --database"));
    }
    // A node only warns, so that it can start during a failover. It cannot serve until the database accepts writes.
    let read_only = findings.iter_mut().filter(|finding| finding.name == Some(POSTGRES_READ_ONLY));
    read_only.for_each(|finding| finding.severity = Severity::Error);
    Finding::accept(&mut findings, &settings.accept);
    findings.extend(unused(&settings.accept, &findings));
    let count = |severity| findings.iter().filter(|finding| finding.severity == severity).count();
    let (errors, warnings) = (count(Severity::Error), count(Severity::Warning));
    Ok(DoctorReport {
        profile: settings.profile,
        namespace: settings.namespace.clone(),
        errors,
        warnings,
        findings,
    })
}

/// The profile `fast` allows NATS to sync late, so a node does not log it at every start. It can lose messages nevertheless.
fn warn_of_power_failure(finding: &mut Finding) {
    if finding.name == Some(NATS_SYNC) && finding.severity == Severity::Fine && !finding.accepted {
        let found = "a power failure can lose the last 2 min of acknowledged messages";
        *finding = Finding::warning("nats", found).named(NATS_SYNC).remedy(
            "set `jetstream { sync_interval: always }` on the server, and confirm it with `nats.fsync_confirmed = true`",
        );
    }
}

/// Warns about accepted names that match nothing, which are misspelled or no longer needed.
fn unused(accepted: &[String], findings: &[Finding]) -> Vec<Finding> {
    let is_unused = |name: &&String| findings.iter().all(|finding| finding.name != Some(name.as_str()));
    let warning = |name| {
        Finding::warning("accept", format!("no finding is named {name}"))
            .remedy("correct the name, or remove it if the problem is fixed")
    };
    accepted.iter().filter(is_unused).map(warning).collect()
}

fn found(about: &str, checked: Result<Vec<Finding>, CommandFailure>) -> Result<Vec<Finding>, CommandFailure> {
    match checked {
        Err(failure) if failure.exit() == crate::Exit::Failed => {
            Ok(vec![Finding::error(about, failure.to_string())])
        }
        other => other,
    }
}

impl DoctorReport {
    /// Formats the report as text.
    #[must_use]
    pub fn text(&self, colour: bool) -> String {
        let mut text = format!("namespace {}, profile {}\n", safe(&self.namespace), self.profile);
        let mut last = "";
        for finding in &self.findings {
            let (heading, which) = place(&finding.about);
            if heading != last {
                last = heading;
                let _ = writeln!(text, "\n{}", safe(heading));
            }
            write_finding(&mut text, which, finding, colour);
        }
        let fine = self.findings.len() - self.errors - self.warnings;
        let _ = write!(
            text,
            "\n{}, {}, {fine} fine",
            counted(self.errors, "error"),
            counted(self.warnings, "warning")
        );
        text
    }
}

/// Streams stand together, and so do consumers.
fn place(about: &str) -> (&str, &str) {
    match about.split_once(' ') {
        Some(("stream", name)) => ("streams", name),
        Some(("consumer" | "consumers", name)) => ("consumers", name.strip_prefix("of ").unwrap_or(name)),
        _ => (about, ""),
    }
}

fn write_finding(text: &mut String, which: &str, finding: &Finding, colour: bool) {
    const MARGIN: usize = 11;
    let (word, code) = match finding.severity {
        Severity::Fine => ("fine", 32),
        Severity::Warning => ("warning", 33),
        Severity::Error => ("error", 31),
    };
    let padded = format!("{word:<7}");
    let padded = if colour { format!("\u{1b}[{code}m{padded}\u{1b}[0m") } else { padded };
    let found = if which.is_empty() { finding.found.clone() } else { format!("{which}: {}", finding.found) };
    let _ = writeln!(text, "  {padded}  {}", wrapped(&found, MARGIN, WIDTH));
    let accept = match finding.name {
        Some(name) if finding.accepted => ("accepted: ", &name.to_owned()),
        Some(name) if finding.severity > Severity::Fine => {
            ("to accept: ", &format!("add {name} to `accept`"))
        }
        _ => ("", &String::new()),
    };
    for (label, content) in [("expected: ", &finding.expected), ("to do: ", &finding.remedy), accept] {
        if !content.is_empty() {
            let _ = writeln!(text, "{:MARGIN$}{}", "", wrapped(&format!("{label}{content}"), MARGIN, WIDTH));
        }
    }
}

fn counted(number: usize, what: &str) -> String {
    if number == 1 { format!("1 {what}") } else { format!("{number} {what}s") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(findings: Vec<Finding>) -> DoctorReport {
        DoctorReport { profile: Profile::Ha, namespace: "eu".into(), errors: 1, warnings: 0, findings }
    }

    #[test]
    fn a_report_fits_a_terminal_and_says_what_to_do() {
        let findings = vec![
            Finding::fine("nats", "version 2.15.1"),
            Finding::error("nats", "JetStream is off")
                .expected("on")
                .remedy("start the server with `-js`, ".repeat(6)),
            Finding::fine("stream EU_EVENTS", "as declared"),
            Finding::fine("consumers of EU_EVENTS", "2 consumers"),
            Finding::fine("redis", "version 7.0.15"),
        ];
        let text = report(findings).text(false);
        assert!(text.lines().all(|line| line.chars().count() <= WIDTH), "{text}");
        let expected = "namespace eu, profile ha\n\nnats\n  fine     version 2.15.1\n  error    JetStream is off\n           \
             expected: on\n           to do: start the server";
        assert!(text.starts_with(expected), "{text}");
        let streams =
            "\nstreams\n  fine     EU_EVENTS: as declared\n\nconsumers\n  fine     EU_EVENTS: 2 consumers\n";
        assert!(text.contains(streams), "{text}");
        let end = "\nredis\n  fine     version 7.0.15\n\n1 error, 0 warnings, 4 fine";
        assert!(text.ends_with(end), "{text}");
    }

    #[test]
    fn colours_are_there_when_they_are_wanted() {
        let findings = vec![Finding::error("nats", "JetStream is off")];
        assert!(report(findings.clone()).text(true).contains("\u{1b}[31merror  \u{1b}[0m"));
        assert!(!report(findings).text(false).contains('\u{1b}'));
    }
}
