//! The results page. It is also where the results are stored: a run replaces the tables that it measured, and keeps the others.

use std::{fmt::Write as _, fs, io::ErrorKind, path::Path};

use crate::{BoxError, report::MISSED};

/// The most rows that lead the page.
const HEADLINES_MAX: usize = 8;
const HEADLINES_HEAD: &str = "| Workload | Compared with | Throughput ratio | Range | Rounds | Measured |";

/// The candidates for the first rows, most important first. Each is a throughput, so that above 1 always means ahead.
const HEADLINES: [Headline; 11] = [
    Headline {
        words: "Command with a row and an event, Postgres on loopback | A hand-written idempotency table, outbox and relay",
        table: "commands with an outbox, Postgres on loopback",
        ratio: "Convoke / by hand",
    },
    Headline {
        words: "The same with 1 ms of delay to Postgres | The same code, with as many connections",
        table: "commands with an outbox, Postgres behind 1ms of delay",
        ratio: "Convoke / by hand",
    },
    Headline {
        words: "Command with a row and an event, SQLite | Three inserts, without a key check or relay",
        table: "idempotent commands with a row and an event, 64 in flight",
        ratio: "convoke, sqlite / bare transaction, sqlite",
    },
    Headline {
        words: "Jobs on Postgres without NATS | apalis; both sync each job to disk",
        table: "jobs on Postgres without NATS, from enqueuing until the handler has run, 256 in flight",
        ratio: "convoke / apalis",
    },
    Headline {
        words: "Workflow steps on Postgres, queued in NATS | DBOS, which also syncs a workflow's input",
        table: "workflows of 10 steps on Postgres, 64 in flight",
        ratio: "convoke / dbos",
    },
    Headline {
        words: "Request-reply over NATS, 64 in flight | async-nats on a single-threaded runtime",
        table: "request and reply with one node, 128 bytes, 64 in flight, beside the raw client",
        ratio: "Convoke / async-nats, one thread",
    },
    Headline {
        words: "Keyed events to a group of three nodes | The same claims by hand, without order per key",
        table: "keyed events to a group of three nodes over JetStream",
        ratio: "Convoke / a claim and an outcome per event, by hand",
    },
    Headline {
        words: "Synced Raft writes over HTTP, 100 in flight | etcd 3.4, an old release, over gRPC",
        table: "writes to a replicated store, 100 at a time",
        ratio: "Convoke over HTTP, synced / etcd 3.4 over gRPC, synced",
    },
    Headline {
        words: "Events to each of three nodes | async-nats pull consumers",
        table: "events to three nodes over JetStream",
        ratio: "Convoke / async-nats with message ids",
    },
    Headline {
        words: "Idempotent command on NATS | Two bucket writes, without a TTL or deadline",
        table: "idempotent commands, 64 in flight",
        ratio: "Convoke, NATS / create and update, NATS",
    },
    Headline {
        words: "Idempotent command on Redis | The same two scripts",
        table: "idempotent commands, 64 in flight",
        ratio: "Convoke, Redis / the two scripts, Redis",
    },
];

struct Headline {
    /// The first two cells of its row.
    words: &'static str,
    table: &'static str,
    ratio: &'static str,
}

/// The tables of the results page.
#[derive(Debug, Default)]
pub(crate) struct Page(Vec<Section>);

/// One table with its method and its ratios, as Markdown. It starts with `Measured on` and the date.
#[derive(Debug, Clone)]
pub(crate) struct Section {
    pub(crate) title: String,
    pub(crate) text: String,
}

impl Page {
    /// Reads the page in this folder, if there is one.
    pub(crate) fn read(folder: &Path) -> Result<Self, BoxError> {
        match fs::read_to_string(folder.join("README.md")) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            text => Ok(Self::parse(&text?)),
        }
    }

    fn parse(text: &str) -> Self {
        let sections = text.split("\n### ").skip(1).filter_map(|section| section.split_once("\n\n"));
        Self(
            sections
                .map(|(title, text)| Section { title: title.to_owned(), text: text.to_owned() })
                .collect(),
        )
    }

    /// Adds a table, or replaces the one with its title. It never replaces a headline by a table that lacks the peer.
    pub(crate) fn merge(&mut self, new: Section) {
        match self.0.iter_mut().find(|old| old.title == new.title) {
            Some(old) if HEADLINES.iter().any(|line| line.row(old).is_some() && line.row(&new).is_none()) => {
                println!("kept the published table, because this run lacks its peer: {}", old.title);
            }
            Some(old) => *old = new,
            None => self.0.push(new),
        }
    }

    /// Writes the page. If the folder is the repository's, this also updates the headlines in its README.
    pub(crate) fn write(&self, folder: &Path) -> Result<(), BoxError> {
        fs::write(folder.join("README.md"), self.text())?;
        let benches = Path::new(env!("CARGO_MANIFEST_DIR"));
        if benches.join("results").canonicalize().ok() == Some(folder.canonicalize()?) {
            let readme = benches.join("../README.md");
            fs::write(&readme, self.with_headlines(&fs::read_to_string(&readme)?)?)?;
        }
        Ok(())
    }

    /// Updates the headlines that the README has chosen.
    fn with_headlines(&self, readme: &str) -> Result<String, BoxError> {
        let parts = readme
            .split_once(HEADLINES_HEAD)
            .and_then(|(before, rest)| Some((before, rest.split_once("\n\n")?)));
        let (before, (table, after)) =
            parts.ok_or("failed to update the README: it has no table of headlines")?;
        Ok(format!("{before}{}\n{after}", self.headlines(|line| table.contains(line.words))))
    }

    fn headlines(&self, is_wanted: impl Fn(&Headline) -> bool) -> String {
        let wanted = HEADLINES.iter().filter(|line| is_wanted(line));
        let rows = wanted.filter_map(|line| self.0.iter().find_map(|section| line.row(section)));
        format!(
            "{HEADLINES_HEAD}\n|---|---|---:|---:|---:|---|\n{}",
            rows.take(HEADLINES_MAX).collect::<String>()
        )
    }

    fn text(&self) -> String {
        let (mut missed, mut tables) = (String::new(), String::new());
        for section in &self.0 {
            for [name, ..] in section.ratios().filter(|[.., met]| *met == MISSED) {
                let _ = writeln!(missed, "- {}: {name}", section.title);
            }
            let _ = write!(tables, "\n### {}\n\n{}", section.title, section.text);
        }
        format!(
            "# Results\n\nA ratio is the median of the rounds' ratios, and its range runs from the lowest to the highest of them. \
             Each table has its own date and command. See the [method](../README.md).\n\n\
             ## Headlines\n\nAbove 1, Convoke is ahead.\n\n{}\n## Missed goals\n\n{}\n## All figures\n{tables}",
            self.headlines(|_| true),
            if missed.is_empty() { "None.\n" } else { &missed },
        )
    }
}

impl Section {
    /// The rows of its table of ratios: name, median, range, rounds, goal, and whether that is met.
    fn ratios(&self) -> impl Iterator<Item = [&str; 6]> {
        let rows = self.text.lines().filter_map(|line| line.strip_prefix("| ")?.strip_suffix(" |"));
        rows.filter_map(|row| row.split(" | ").collect::<Vec<_>>().try_into().ok())
    }
}

impl Headline {
    fn row(&self, section: &Section) -> Option<String> {
        let [_, median, range, rounds, ..] =
            section.ratios().find(|[name, ..]| section.title == self.table && *name == self.ratio)?;
        let (date, _) = section.text.strip_prefix("Measured on ")?.split_once(',')?;
        Some(format!("| {} | {median} | {range} | {rounds} | {date} |\n", self.words))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        report::{Goal, Report, Unit},
        rounds::{Figures, Sample},
    };

    fn section(title: &str, date: &str, ours: [f64; 3], theirs: &str) -> Section {
        let side = |name: &str, figures: [f64; 3]| Figures {
            name: name.into(),
            samples: figures.map(Sample::new).into(),
        };
        let sides = [side("Convoke", ours), side(theirs, [100.0; 3])];
        let mut report = Report::default();
        report.table(title, Unit { name: "commands/s", decimals: 0 }, &sides);
        report.ratio(&sides[0], &sides[1], Goal::AtLeast(0.7));
        report.sections(&format!("{date}, on a test machine"), "commits").remove(0)
    }

    #[test]
    fn a_run_replaces_only_its_own_tables_and_loses_no_headline() {
        let (mut page, headline) = (Page::default(), HEADLINES[0].table);
        page.merge(section(headline, "2026-01-01", [10.0, 20.0, 30.0], "by hand"));
        page.merge(section("other", "2026-01-01", [10.0, 20.0, 30.0], "raw"));
        let mut page = Page::parse(&page.text());
        page.merge(section(headline, "2026-02-02", [90.0, 60.0, 80.0], "by hand"));
        page.merge(section(headline, "2026-03-03", [99.0; 3], "another peer"));
        let text = page.text();
        assert!(text.contains("relay | 0.80 | 0.60 to 0.90 | 3 | 2026-02-02 |\n\n"), "{text}");
        assert!(text.contains("## Missed goals\n\n- other: Convoke / raw\n\n"), "{text}");
        assert!(text.contains("### other\n\nMeasured on 2026-01-01"), "{text}");
    }

    #[test]
    fn the_published_headlines_are_those_of_the_published_tables() {
        let (text, readme) = (include_str!("../results/README.md"), include_str!("../../README.md"));
        let page = Page::parse(text);
        assert_eq!(page.text(), text);
        assert_eq!(page.with_headlines(readme).expect("it has the table"), readme);
    }
}
