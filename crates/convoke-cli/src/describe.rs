//! Describes a service's handlers and the NATS resources that it uses.
use std::{
    fmt,
    io::{IsTerminal as _, Read as _},
    path::Path,
    process::Stdio,
    time::Duration,
};

use convoke_core::{backend::text, description::Description};
use convoke_nats::Layout;
use serde::Serialize;
use tokio::{io::AsyncReadExt as _, process::Command, time::timeout};

pub use crate::cli::describe::DescriptionFormat;
use crate::{CommandFailure, cli::DescriptionSource};

#[doc(hidden)]
pub use crate::old_names::describe::*;

/// The largest description that is read.
pub const DESCRIPTION_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// How long a service's program may take to describe itself.
const PROGRAM_WAIT: Duration = Duration::from_secs(10);

/// A service's description and its NATS resources.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct ServiceCatalogue {
    /// The service's description.
    #[serde(flatten)]
    pub description: Description,
    /// Its subjects, streams and consumers.
    pub nats: Layout,
}

/// Reads a service's description from a file, from standard input or by running its program.
/// If you pass a namespace, it replaces the one in the description.
///
/// # Errors
/// Returns an error if the description is missing or malformed.
pub async fn read(
    source: &DescriptionSource,
    namespace: Option<&str>,
) -> Result<Description, CommandFailure> {
    let (json, source) = match (&source.run, &source.file) {
        (Some(program), _) => (ask(program, &source.arguments).await?, program.clone()),
        (None, Some(path)) if path != Path::new("-") => (read_file(path)?, path.display().to_string()),
        (None, _) => (read_input()?, "the standard input".to_owned()),
    };
    let mut description = parse(&json, &source)?;
    if let Some(namespace) = namespace {
        namespace.clone_into(&mut description.namespace);
    }
    Ok(description)
}

fn parse(json: &str, source: &str) -> Result<Description, CommandFailure> {
    let description: Description = serde_json::from_str(json).map_err(|error| {
        CommandFailure::failed(format!(
            "{source} is not a service description ({error}); print one with `App::describe`, as `orders \
             describe --output json` does"
        ))
    })?;
    if description.format > Description::FORMAT {
        return Err(CommandFailure::failed(format!(
            "{source} uses description format {}, but this program supports format {}; upgrade this program",
            description.format,
            Description::FORMAT
        )));
    }
    Ok(description)
}

pub(crate) fn read_file(path: &Path) -> Result<String, CommandFailure> {
    let refused = |error| CommandFailure::failed(format!("failed to read {}: {error}", path.display()));
    let file = std::fs::File::open(path).map_err(refused)?;
    let mut bytes = Vec::new();
    file.take(DESCRIPTION_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(refused)?;
    decoded(&bytes, &path.display().to_string())
}

fn read_input() -> Result<String, CommandFailure> {
    let none = || {
        CommandFailure::usage(
            "no description was given: pass a file or `--run PROGRAM`, or pipe in `PROGRAM describe --output json`",
        )
    };
    if std::io::stdin().is_terminal() {
        return Err(none());
    }
    let mut bytes = Vec::new();
    let read = std::io::stdin().lock().take(DESCRIPTION_BYTES_MAX + 1).read_to_end(&mut bytes);
    read.map_err(|error| CommandFailure::failed(format!("failed to read standard input: {error}")))?;
    if bytes.is_empty() {
        return Err(none());
    }
    decoded(&bytes, "the standard input")
}

fn decoded(bytes: &[u8], source: &str) -> Result<String, CommandFailure> {
    let fits = u64::try_from(bytes.len()).is_ok_and(|length| length <= DESCRIPTION_BYTES_MAX);
    if fits {
        let unreadable = |why| CommandFailure::failed(format!("failed to read {source}: {why}"));
        return text::decode(bytes).map(String::from).map_err(unreadable);
    }
    Err(CommandFailure::failed(format!(
        "{source} is too large for a description: it has more than {DESCRIPTION_BYTES_MAX} bytes"
    )))
}

/// Runs a service's program and takes what it prints.
async fn ask(program: &str, arguments: &[String]) -> Result<String, CommandFailure> {
    let mut command = Command::new(program);
    if arguments.is_empty() {
        command.args(["describe", "--output", "json"]);
    } else {
        command.args(arguments);
    }
    let failed =
        |why: String| CommandFailure::failed(format!("failed to get a description from {program}: {why}"));
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::inherit()).kill_on_drop(true);
    let mut child = command.spawn().map_err(|error| failed(format!("it cannot be run: {error}")))?;
    let mut said = child.stdout.take().expect("it is piped above").take(DESCRIPTION_BYTES_MAX + 1);
    let mut bytes = Vec::new();
    let ended = timeout(PROGRAM_WAIT, async {
        said.read_to_end(&mut bytes).await?;
        drop(said); // a program that says more than it may ends instead of waiting for us
        child.wait().await
    });
    let status = match ended.await {
        Ok(status) => status.map_err(|error| failed(error.to_string()))?,
        Err(_) => return Err(failed(format!("it did not exit within {} s", PROGRAM_WAIT.as_secs()))),
    };
    let json = decoded(&bytes, program)?;
    if status.success() { Ok(json) } else { Err(failed(format!("it exited with {status}"))) }
}

impl ServiceCatalogue {
    /// Adds the NATS resources that the service uses with this configuration.
    ///
    /// # Errors
    /// Returns an error if a name is not valid on NATS.
    pub fn of(description: Description, config: &convoke_nats::Config) -> Result<Self, CommandFailure> {
        let nats = convoke_nats::layout(&description, config)?;
        Ok(Self { description, nats })
    }
}

impl fmt::Display for ServiceCatalogue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Layout { subjects, streams, consumers, .. } = &self.nats;
        write!(f, "{}\n\nsubjects", self.description)?;
        let rows = subjects.iter().map(|one| {
            let to = match (&one.queue_group, &one.stream) {
                (Some(group), _) => format!("queue group {group}"),
                (None, Some(stream)) => format!("stream {stream}"),
                (None, None) => String::new(),
            };
            [one.subject.clone(), to, String::new()]
        });
        table(f, rows.collect())?;
        f.write_str("\n\nstreams")?;
        let rows = streams.iter().map(|one| {
            let size = one.bytes_max.map_or_else(|| "no limit".to_owned(), bytes);
            let age = one.age_seconds_max.map_or_else(|| "until handled".to_owned(), age);
            [one.name.clone(), listed(&one.subjects), format!("{age}, {size}")]
        });
        table(f, rows.collect())?;
        f.write_str("\n\nconsumers")?;
        let rows =
            consumers.iter().map(|one| [one.name.clone(), one.stream.clone(), counted(one.subjects.len())]);
        table(f, rows.collect())
    }
}

/// As long as a line has room for them; JSON has all.
fn listed(subjects: &[String]) -> String {
    if subjects.len() > 2 { counted(subjects.len()) } else { subjects.join(", ") }
}

fn counted(subjects: usize) -> String {
    if subjects == 1 { "1 subject".to_owned() } else { format!("{subjects} subjects") }
}

fn table(f: &mut fmt::Formatter<'_>, rows: Vec<[String; 3]>) -> fmt::Result {
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let (first, second) = (width(0), width(1));
    rows.iter().try_for_each(|[a, b, c]| {
        let row = format!("  {a:<first$}  {b:<second$}  {c}");
        write!(f, "\n{}", row.trim_end())
    })
}

fn bytes(bytes: u64) -> String {
    const UNITS: [(u64, &str); 3] = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    let unit = UNITS.iter().find(|(size, _)| bytes >= *size && bytes.is_multiple_of(*size));
    unit.map_or_else(|| format!("{bytes} bytes"), |(size, name)| format!("{} {name}", bytes / size))
}

fn age(seconds: u64) -> String {
    const UNITS: [(u64, &str); 3] = [(86400, "days"), (3600, "h"), (60, "min")];
    let unit = UNITS.iter().find(|(size, _)| seconds >= *size && seconds.is_multiple_of(*size));
    unit.map_or_else(|| format!("{seconds} s"), |(size, name)| format!("{} {name}", seconds / size))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_ages_are_written_in_whole_units() {
        assert_eq!([bytes(1 << 30), bytes(1536), bytes(3 << 20)], ["1 GiB", "1536 bytes", "3 MiB"]);
        assert_eq!([age(604_800), age(5400), age(59)], ["7 days", "90 min", "59 s"]);
    }

    #[test]
    fn a_description_of_a_later_format_is_refused() {
        let later = r#"{"format": 3, "service": "s", "namespace": "n", "handlers": [], "messages": {}}"#;
        assert!(parse(later, "x").expect_err("a later one").to_string().contains("upgrade this program"));
        assert!(parse("{}", "x").expect_err("none").to_string().contains("x is not a service description"));
    }

    #[test]
    fn a_description_has_a_largest_size() {
        let most = usize::try_from(DESCRIPTION_BYTES_MAX).expect("it fits");
        assert!(decoded(&vec![b' '; most], "x").is_ok());
        assert!(decoded(&vec![b' '; most + 1], "x").is_err());
    }
}
