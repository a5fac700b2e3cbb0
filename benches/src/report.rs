//! What a run found: printed as it comes, and gathered for the page of results.

use std::{fmt::Write as _, fs, path::Path};

use crate::{
    BoxError,
    page::Section,
    plot::Plot,
    rounds::{Figures, Sample},
};

/// The last cell of a ratio that misses its goal.
pub(crate) const MISSED: &str = "**no**";

/// What the figures of a table are.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Unit {
    pub(crate) name: &'static str,
    pub(crate) decimals: usize,
}

/// What is to be reached.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Goal {
    /// At least so much.
    AtLeast(f64),
    /// At most so much.
    AtMost(f64),
    /// From the first value to the second.
    Between(f64, f64),
    /// Only said.
    None,
}

impl Goal {
    /// Whether it was reached, if there is one.
    fn verdict(self, value: f64) -> Option<bool> {
        match self {
            Self::AtLeast(goal) => Some(value >= goal),
            Self::AtMost(goal) => Some(value <= goal),
            Self::Between(least, most) => Some((least..=most).contains(&value)),
            Self::None => None,
        }
    }

    fn words(self) -> String {
        match self {
            Self::AtLeast(goal) => format!("at least {goal}"),
            Self::AtMost(goal) => format!("at most {goal}"),
            Self::Between(least, most) => format!("{least} to {most}"),
            Self::None => String::new(),
        }
    }
}

/// The tables of a run. Ratios, notes and plots belong to the last table.
#[derive(Debug, Default)]
pub(crate) struct Report {
    tables: Vec<Table>,
}

#[derive(Debug)]
struct Table {
    title: String,
    unit: Unit,
    rounds: usize,
    rows: Vec<[String; 7]>,
    notes: String,
    comparisons: Vec<Comparison>,
    plots: Vec<Plot>,
}

/// The ratio of two sides, or a figure of one side that has a limit.
#[derive(Debug)]
struct Comparison {
    name: String,
    /// One for each round.
    values: Vec<f64>,
    goal: Goal,
}

impl Comparison {
    fn is_met(&self) -> Option<bool> {
        self.goal.verdict(median(self.values.clone()))
    }

    fn cells(&self) -> [String; 6] {
        let [least, most] = [f64::min, f64::max].map(|pick| fold(&self.values, pick));
        [
            self.name.clone(),
            format!("{:.2}", median(self.values.clone())),
            if self.values.len() > 1 { format!("{least:.2} to {most:.2}") } else { "-".to_owned() },
            self.values.len().to_string(),
            self.goal.words(),
            self.is_met().map_or("", |is_met| if is_met { "yes" } else { MISSED }).to_owned(),
        ]
    }
}

impl Report {
    /// Adds the figures of each side over all rounds.
    pub(crate) fn table(&mut self, title: &str, unit: Unit, sides: &[Figures]) {
        let head = ["", "median", "lowest", "highest", "p50 us", "p99 us", "CPU us/op"].map(str::to_owned);
        let rows: Vec<_> = std::iter::once(head)
            .chain(sides.iter().filter(|side| side.is_measured()).map(|side| row(side, unit)))
            .collect();
        println!("\n{title} [{}]", unit.name);
        print_aligned(&rows);
        self.tables.push(Table {
            title: title.to_owned(),
            unit,
            rounds: sides.first().map_or(0, |side| side.samples.len()),
            rows,
            notes: String::new(),
            comparisons: Vec::new(),
            plots: Vec::new(),
        });
    }

    /// Adds what a reader must know to compare the sides.
    pub(crate) fn note(&mut self, note: &str) {
        println!("  {note}");
        let _ = write!(self.last().notes, "{note}\n\n");
    }

    /// Compares two sides by the median of the rounds' ratios, because the machine is not equally fast in each round.
    pub(crate) fn ratio(&mut self, ours: &Figures, theirs: &Figures, goal: Goal) {
        if !theirs.is_measured() {
            return;
        }
        let mut values: Vec<f64> =
            ours.each().zip(theirs.each()).map(|(ours, theirs)| ours / theirs).collect();
        if ours.samples.len() != theirs.samples.len() {
            values = vec![ours.median() / theirs.median()]; // a peer failed in a round, so the rounds are no pairs
        }
        self.compare(Comparison { name: format!("{} / {}", ours.name, theirs.name), values, goal });
    }

    /// Compares the median of a side with a limit.
    pub(crate) fn limit(&mut self, ours: &Figures, goal: Goal) {
        self.compare(Comparison { name: ours.name.clone(), values: ours.each().collect(), goal });
    }

    pub(crate) fn plot(&mut self, plot: Plot) {
        self.last().plots.push(plot);
    }

    fn compare(&mut self, comparison: Comparison) {
        let [name, median, range, _, goal, _] = comparison.cells();
        let verdict = comparison.is_met().map(|is_met| format!("   goal {goal}: {}", word(is_met)));
        println!("  {name}: {median} ({range}){}", verdict.unwrap_or_default());
        self.last().comparisons.push(comparison);
    }

    fn last(&mut self) -> &mut Table {
        self.tables.last_mut().expect("a benchmark adds its table first")
    }

    /// Returns a line for each goal that was missed.
    pub(crate) fn missed(&self) -> Vec<String> {
        let all = self.tables.iter().flat_map(|table| table.comparisons.iter().map(move |one| (table, one)));
        let missed = all.filter(|(_, comparison)| comparison.is_met() == Some(false));
        missed.map(|(table, comparison)| format!("{}: {}", table.title, comparison.name)).collect()
    }

    pub(crate) fn write_plots(&self, folder: &Path) -> Result<(), BoxError> {
        for plot in self.tables.iter().flat_map(|table| &table.plots) {
            fs::write(folder.join(format!("{}.svg", plot.file)), plot.svg()?)?;
        }
        Ok(())
    }

    /// The tables for the results page. `occasion` is the date, a comma and the machine.
    pub(crate) fn sections(&self, occasion: &str, arguments: &str) -> Vec<Section> {
        self.tables.iter().map(|table| table.section(occasion, arguments)).collect()
    }
}

impl Table {
    fn section(&self, occasion: &str, arguments: &str) -> Section {
        let rounds =
            if self.rounds == 1 { "one round".to_owned() } else { format!("{} rounds", self.rounds) };
        let mut text = format!(
            "Measured on {occasion}, in {rounds}, by `convoke-benches {arguments}`. Figures: {}.\n\n{}{}",
            self.unit.name,
            self.notes,
            markdown(&self.rows)
        );
        if !self.comparisons.is_empty() {
            let head = ["", "median", "range", "rounds", "goal", "met"].map(str::to_owned);
            let rows: Vec<_> =
                std::iter::once(head).chain(self.comparisons.iter().map(Comparison::cells)).collect();
            let _ = write!(text, "\n{}", markdown(&rows));
        }
        for plot in &self.plots {
            let _ = write!(text, "\n![{}]({}.svg)\n", plot.title, plot.file);
        }
        Section { title: self.title.clone(), text }
    }
}

fn row(side: &Figures, unit: Unit) -> [String; 7] {
    let values: Vec<f64> = side.each().collect();
    let [lowest, highest] = [f64::min, f64::max].map(|pick| number(fold(&values, pick), unit.decimals));
    let middle = |of: fn(&Sample) -> Option<f64>, decimals| {
        let values: Option<Vec<f64>> = side.samples.iter().map(of).collect();
        values.map_or_else(|| "-".to_owned(), |values| number(median(values), decimals))
    };
    [
        side.name.clone(),
        number(median(values), unit.decimals),
        lowest,
        highest,
        middle(|sample| sample.latency.map(|latency| latency.p50_us), 0),
        middle(|sample| sample.latency.map(|latency| latency.p99_us), 0),
        middle(|sample| sample.cpu_us, 2),
    ]
}

pub(crate) fn word(reached: bool) -> &'static str {
    if reached { "PASS" } else { "below goal" }
}

/// A number with a comma after each three digits.
pub(crate) fn number(value: f64, decimals: usize) -> String {
    let text = format!("{value:.decimals$}");
    let digits = text.find('.').unwrap_or(text.len());
    let mut grouped = String::new();
    for (place, character) in text.char_indices() {
        if place > 0 && place < digits && (digits - place).is_multiple_of(3) {
            grouped.push(',');
        }
        grouped.push(character);
    }
    grouped
}

fn markdown<const COLUMNS: usize>(rows: &[[String; COLUMNS]]) -> String {
    let mut page = String::new();
    for (index, row) in rows.iter().enumerate() {
        let _ = writeln!(page, "| {} |", row.join(" | "));
        if index == 0 {
            let _ = writeln!(page, "|---{}|", "|---:".repeat(COLUMNS - 1));
        }
    }
    page
}

fn print_aligned<const COLUMNS: usize>(rows: &[[String; COLUMNS]]) {
    let wide: [usize; COLUMNS] = std::array::from_fn(|column| {
        rows.iter().map(|row| row[column].chars().count()).max().unwrap_or_default()
    });
    for row in rows {
        let [first, rest @ ..] = row.as_slice() else { return };
        print!("  {first:<width$}", width = wide[0]);
        for (cell, width) in rest.iter().zip(&wide[1..]) {
            print!("  {cell:>width$}");
        }
        println!();
    }
}

fn fold(values: &[f64], pick: fn(f64, f64) -> f64) -> f64 {
    values.iter().copied().fold(f64::NAN, pick)
}

/// The middle value; of an even number, the mean of the two in the middle.
pub(crate) fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    match values.as_slice() {
        [] => f64::NAN,
        even if even.len() % 2 == 0 => f64::midpoint(even[middle - 1], even[middle]),
        odd => odd[middle],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_the_middle_whatever_the_order() {
        assert_eq!(median(vec![3.0, 1.0, 2.0]), 2.0);
        assert_eq!(median(vec![4.0, 1.0, 2.0, 3.0]), 2.5);
        assert!(median(Vec::new()).is_nan());
    }

    #[test]
    fn a_goal_is_a_bound_that_counts_as_reached() {
        assert_eq!(Goal::AtLeast(0.85).verdict(0.85), Some(true));
        assert_eq!(Goal::AtLeast(0.85).verdict(0.84), Some(false));
        assert_eq!(Goal::AtMost(1.15).verdict(1.15), Some(true));
        assert_eq!(Goal::AtMost(1.15).verdict(1.16), Some(false));
        assert_eq!(
            [0.89, 0.9, 1.0, 1.01].map(|value| Goal::Between(0.9, 1.0).verdict(value)),
            [false, true, true, false].map(Some)
        );
        assert_eq!(Goal::None.verdict(0.0), None);
    }

    #[test]
    fn digits_are_in_groups_of_three() {
        assert_eq!(number(1_234_567.0, 0), "1,234,567");
        assert_eq!(number(123.25, 2), "123.25");
        assert_eq!(number(-1234.5, 1), "-1,234.5");
    }

    #[test]
    fn a_missed_goal_is_on_the_page_and_decides() {
        let side = |name, figure| {
            let mut side = Figures::new(name);
            side.samples.push(Sample::new(figure));
            side
        };
        let (ours, theirs) = (side("convoke", 50.0), side("raw", 100.0));
        let mut report = Report::default();
        report.table("requests", Unit { name: "requests/s", decimals: 0 }, &[]);
        report.ratio(&ours, &theirs, Goal::AtLeast(0.5));
        assert!(report.missed().is_empty());
        report.ratio(&ours, &theirs, Goal::AtLeast(0.95));
        assert_eq!(report.missed(), ["requests: convoke / raw"]);
        let text = report.sections("a day, on a machine", "requests").remove(0).text;
        assert!(text.contains("| convoke / raw | 0.50 | - | 1 | at least 0.95 | **no** |"), "{text}");
    }
}
