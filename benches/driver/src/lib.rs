//! Drives each side of a benchmark in the same way, Convoke's and those of peers that are written in Rust.
//!
//! A side is programs that `convoke-benches` starts. Each prints `ready`, and ends when its standard input is closed.
//! `benches/peers/README.md` describes what one that asks reads and prints.

pub mod jobs;
pub mod store;

use std::{
    fmt,
    io::{self, BufRead, Write},
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};
use tokio::{sync::mpsc, task::JoinSet};

/// What may go wrong in a program that measures.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// What travels, there and back.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Echo {
    /// Tells the requests apart.
    pub number: u32,
    /// As long as the load asks for.
    pub text: String,
}

/// Who sends, publishes or writes, and how. Each task has a clone.
pub trait Caller: Clone + Send + Sync + 'static {
    /// Sends, waits for the answer and reads it. The number comes back.
    fn call(&self, number: u32, text: String) -> impl Future<Output = Result<u32, BoxError>> + Send;
}

/// One line of the standard input: requests at a time, the length of their text, for how long, and perhaps at which rate.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    /// Tasks, each with one request at a time. With a rate: the most requests that may wait for their answers.
    pub in_flight: usize,
    /// Bytes of each request's text.
    pub text_bytes: usize,
    /// No request begins after it.
    pub time: Duration,
    /// Requests a second that begin whatever became of those before. `None`: each task begins its next one when the last is answered.
    pub rate: Option<u32>,
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.in_flight, self.text_bytes, self.time.as_millis())?;
        self.rate.map_or(Ok(()), |rate| write!(f, " {rate}"))
    }
}

impl Load {
    /// Reads `in_flight text_bytes milliseconds`, and behind them a rate, if there is one.
    ///
    /// # Errors
    ///
    /// When the line is none of these.
    pub fn read(line: &str) -> Result<Self, BoxError> {
        let numbers: Vec<u64> = line.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
        let [in_flight, text_bytes, milliseconds, rate @ ..] = &numbers[..] else {
            return Err(format!("`in_flight text_bytes milliseconds` was expected, not {line:?}").into());
        };
        Ok(Self {
            in_flight: (*in_flight).try_into()?,
            text_bytes: (*text_bytes).try_into()?,
            time: Duration::from_millis(*milliseconds),
            rate: rate.first().map(|&rate| rate.try_into()).transpose()?,
        })
    }
}

/// Says that this program is ready, and waits until nobody needs it any more.
///
/// # Errors
///
/// When the standard streams cannot be used.
pub async fn ready() -> Result<(), BoxError> {
    say("ready")?;
    tokio::task::spawn_blocking(|| io::copy(&mut io::stdin().lock(), &mut io::sink())).await??;
    Ok(())
}

/// Drives each load that is read, and prints what came of it.
///
/// # Errors
///
/// When a request fails, or the standard streams cannot be used.
pub async fn serve(caller: impl Caller) -> Result<(), BoxError> {
    answer_lines(|line| {
        let caller = caller.clone();
        async move { Ok(drive(&caller, Load::read(&line)?).await?.to_string()) }
    })
    .await
}

/// Says that this program is ready, and answers each line that is read with one.
///
/// # Errors
///
/// When an answer fails, or the standard streams cannot be used.
pub async fn answer_lines<F>(answer: impl Fn(String) -> F) -> Result<(), BoxError>
where
    F: Future<Output = Result<String, BoxError>> + Send,
{
    say("ready")?;
    loop {
        let line = tokio::task::spawn_blocking(|| io::stdin().lock().lines().next()).await?;
        let Some(line) = line.transpose()? else { return Ok(()) };
        say(&answer(line).await?)?;
    }
}

/// Prints a line for whoever started this program.
fn say(line: &str) -> io::Result<()> {
    let mut output = io::stdout().lock();
    writeln!(output, "{line}")?;
    output.flush()
}

/// What came of a load.
#[derive(Debug, Clone, Copy)]
pub struct LoadResult {
    /// Requests that were answered; all were.
    pub requests: usize,
    /// From the first request to the last answer.
    pub seconds: f64,
    /// The median from a request to its answer.
    pub p50_us: f64,
    /// What one in a hundred exceeded.
    pub p99_us: f64,
}

impl fmt::Display for LoadResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { requests, seconds, p50_us, p99_us } = self;
        write!(f, "{requests} {seconds} {p50_us} {p99_us}")
    }
}

/// Calls for as long as the load says.
///
/// # Errors
///
/// When a request fails or has the answer of another one.
pub async fn drive(caller: &impl Caller, load: Load) -> Result<LoadResult, BoxError> {
    let begun = Instant::now();
    let text: Arc<str> = "x".repeat(load.text_bytes).into();
    let latencies_ns = match load.rate {
        Some(rate) => call_at_rate(caller, rate, load, text).await?,
        None => call_in_turn(caller, load, text).await?,
    };
    let seconds = begun.elapsed().as_secs_f64();
    let requests = latencies_ns.len();
    let [p50_us, p99_us] = percentiles_us(latencies_ns);
    Ok(LoadResult { requests, seconds, p50_us, p99_us })
}

async fn call_in_turn(caller: &impl Caller, load: Load, text: Arc<str>) -> Result<Vec<u32>, BoxError> {
    let end = Instant::now() + load.time;
    let tasks: Vec<_> = (0..load.in_flight)
        .map(|task| tokio::spawn(call_until(caller.clone(), first_number(task), Arc::clone(&text), end)))
        .collect();
    let mut latencies_ns = Vec::new();
    for task in tasks {
        latencies_ns.extend(task.await??);
    }
    Ok(latencies_ns)
}

/// Latencies count from when a request was due: one that begins late because others took long has waited, too.
async fn call_at_rate(
    caller: &impl Caller,
    rate: u32,
    load: Load,
    text: Arc<str>,
) -> Result<Vec<u32>, BoxError> {
    let (due, mut dues) = mpsc::channel(load.in_flight);
    thread::spawn(move || {
        let begun = Instant::now();
        let at = |number: u32| begun + Duration::from_secs(1) * number / rate;
        for at in (0..).map(at).take_while(|&at| at < begun + load.time) {
            thread::sleep(at.saturating_duration_since(Instant::now()));
            if due.blocking_send(at).is_err() {
                return;
            }
        }
    });
    let (mut requests, mut latencies_ns) = (JoinSet::new(), Vec::new());
    for number in first_number(0).. {
        let Some(due) = dues.recv().await else { break };
        if requests.len() == load.in_flight {
            return Err(format!("{rate} requests a second are more than are answered").into());
        }
        let (caller, text) = (caller.clone(), text.as_ref().to_owned());
        requests.spawn(async move {
            let answered = caller.call(number, text).await?;
            Ok::<_, BoxError>((due.elapsed(), number == answered))
        });
        while let Some(ended) = requests.try_join_next() {
            latencies_ns.push(latency_ns(ended??)?);
        }
    }
    while let Some(ended) = requests.join_next().await {
        latencies_ns.push(latency_ns(ended??)?);
    }
    Ok(latencies_ns)
}

fn latency_ns((took, is_its_own): (Duration, bool)) -> Result<u32, BoxError> {
    if is_its_own {
        Ok(u32::try_from(took.as_nanos()).unwrap_or(u32::MAX))
    } else {
        Err("a request has the answer of another one".into())
    }
}

/// Where a task begins to count. All numbers from the first one on are equally long in MessagePack.
fn first_number(task: usize) -> u32 {
    const BETWEEN_TASKS: u32 = 100_000;
    let task = u32::try_from(task).unwrap_or(u32::MAX);
    (1_u32 << 20).saturating_add(task.saturating_mul(BETWEEN_TASKS)).min(u32::MAX / 2)
}

async fn call_until(
    caller: impl Caller,
    first: u32,
    text: Arc<str>,
    end: Instant,
) -> Result<Vec<u32>, BoxError> {
    let mut latencies_ns = Vec::new();
    for number in first.. {
        let begun = Instant::now();
        if begun >= end {
            break;
        }
        let answered = caller.call(number, text.as_ref().to_owned()).await?;
        latencies_ns.push(latency_ns((begun.elapsed(), answered == number))?);
    }
    Ok(latencies_ns)
}

/// The median, and what one in a hundred exceeded.
pub fn percentiles_us(mut latencies_ns: Vec<u32>) -> [f64; 2] {
    latencies_ns.sort_unstable();
    [50, 99].map(|percent| {
        let rank = (latencies_ns.len() * percent).div_ceil(100);
        latencies_ns.get(rank.saturating_sub(1)).map_or(f64::NAN, |&ns| f64::from(ns) / 1e3)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone)]
    struct Echoes;

    impl Caller for Echoes {
        async fn call(&self, number: u32, text: String) -> Result<u32, BoxError> {
            assert_eq!(text.len(), 7);
            Ok(number)
        }
    }

    #[test]
    fn a_load_is_three_numbers() {
        let load = Load::read("64 108 250\n").expect("reads");
        assert_eq!((load.in_flight, load.text_bytes, load.time), (64, 108, Duration::from_millis(250)));
        assert_eq!(load.to_string(), "64 108 250");
        assert_eq!(Load::read("64 108 250 5000").expect("reads").rate, Some(5000));
        assert!(Load::read("64 108").is_err());
        assert!(Load::read("64 108 soon").is_err());
    }

    #[tokio::test]
    async fn requests_begin_at_their_rate() {
        let outcome =
            drive(&Echoes, Load::read("100 7 50 1000").expect("reads")).await.expect("all are answered");
        assert_eq!(outcome.requests, 50);
    }

    #[tokio::test]
    async fn a_load_is_driven_for_its_time() {
        let outcome = drive(&Echoes, Load::read("2 7 20").expect("reads")).await.expect("all are answered");
        let said = outcome.to_string();
        let figures: Vec<f64> = said.split(' ').map(|figure| figure.parse().expect("a number")).collect();
        let [requests, seconds, p50, p99] = figures[..] else { panic!("{said}") };
        assert!(requests >= 2.0 && seconds >= 0.02 && p50 <= p99, "{said}");
    }
}
