//! What `examples/hello` costs to build and to ship. `scripts/build-cost.py` runs each build once, which takes minutes.

use std::{
    path::Path,
    process::{Command, Stdio},
};

use crate::{
    BoxError, Plan,
    report::{Goal, Report, Unit},
    rounds::{Figures, Sample},
};

/// The release that the debug build is compared with. It must be in the repository's history.
const BASELINE: &str = "bdb8ad1";

pub(crate) fn debug(_: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let baseline = figures(BASELINE, build(&["debug", BASELINE])?);
    let sides = [figures("convoke", build(&["debug"])?), baseline];
    let title = "a clean debug build of `hello` outside the workspace";
    report.table(title, Unit { name: "CPU seconds, lower is better", decimals: 0 }, &sides);
    report.note("The builds have different features: `run-lean` now, and the full `run` of version 0.1.0.");
    report.ratio(&sides[0], &sides[1], Goal::None);
    Ok(())
}

pub(crate) fn static_binary(_: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let sides = [figures("convoke", build(&["static"])? / 1e6)];
    let title = "`hello` as a stripped, static release binary";
    report.table(title, Unit { name: "MB, lower is better", decimals: 1 }, &sides);
    Ok(())
}

fn build(arguments: &[&str]) -> Result<f64, BoxError> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts/build-cost.py");
    let output = Command::new(script).args(arguments).stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        return Err(
            format!("`scripts/build-cost.py {}` failed: {}", arguments.join(" "), output.status).into()
        );
    }
    Ok(String::from_utf8(output.stdout)?.trim().parse()?)
}

fn figures(name: &str, figure: f64) -> Figures {
    let mut figures = Figures::new(name);
    figures.samples.push(Sample::new(figure));
    figures
}
