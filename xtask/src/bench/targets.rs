//! `cargo xtask bench`: the targets of `xtask/targets.toml` beside what is measured, and how costs grow.

use anyhow::{Context, Result, ensure};
use clap::ValueEnum as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::parts::Part;

#[derive(Deserialize)]
struct Table {
    target: Vec<Target>,
    growth: Vec<Growth>,
}

#[derive(Deserialize)]
struct Target {
    what: String,
    part: Part,
    figure: Vec<String>,
    before: Option<f64>,
    bound: Bound,
}

#[derive(Clone, Copy, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
enum Bound {
    AtMost(f64),
    AtLeast(f64),
}

/// One figure with the usual number of objects, and with ten times as many.
#[derive(Deserialize)]
struct Growth {
    what: String,
    part: Part,
    usual: Vec<String>,
    tenfold: Vec<String>,
}

/// A missed target is a line of the table; only a part that cannot be measured is an error.
pub(super) fn run(only: Option<&[Part]>, json: bool) -> Result<()> {
    let table = Table::read()?;
    let mut failures = Vec::new();
    for part in only.unwrap_or(Part::value_variants()) {
        failures.extend(part.measure().err().map(|error| format!("could not measure {part:?}: {error:#}")));
    }
    println!("{}", if json { table.json(Part::saved).to_string() } else { table.text(Part::saved) });
    ensure!(failures.is_empty(), failures.join("\n"));
    Ok(())
}

impl Table {
    fn read() -> Result<Self> {
        toml::from_str(include_str!("../../targets.toml")).context("xtask/targets.toml does not parse")
    }

    fn text(&self, figures: fn(Part) -> Value) -> String {
        let mut lines = vec![format!("{:<44}{:>8}{:>9}{:>10}", "", "0.1.0", "today", "target")];
        for Target { what, part, figure, before, bound } in &self.target {
            let today = find(&figures(*part), figure);
            let (bound, is_met) = match *bound {
                Bound::AtMost(most) => (format!("<= {most}"), today.map(|today| today <= most)),
                Bound::AtLeast(least) => (format!(">= {least}"), today.map(|today| today >= least)),
            };
            let verdict = is_met.map_or("not run", |is_met| if is_met { "met" } else { "MISSED" });
            lines.push(format!("{what:<44}{:>8}{:>9}{bound:>10}  {verdict}", show(*before), show(today)));
        }
        lines.push(format!("\n{:<44}{:>8}{:>19}", "", "usual", "ten times as many"));
        for Growth { what, part, usual, tenfold } in &self.growth {
            let [usual, tenfold] = [usual, tenfold].map(|path| show(find(&figures(*part), path)));
            lines.push(format!("{what:<44}{usual:>8}{tenfold:>19}"));
        }
        lines.join("\n")
    }

    fn json(&self, figures: fn(Part) -> Value) -> Value {
        let targets = self.target.iter().map(|it| {
            let today = find(&figures(it.part), &it.figure);
            (&it.what, json!({ "before": it.before, "today": today, "target": it.bound }))
        });
        let growth = self.growth.iter().map(|it| {
            let [usual, tenfold] = [&it.usual, &it.tenfold].map(|path| find(&figures(it.part), path));
            (&it.what, json!({ "usual": usual, "tenfold": tenfold }))
        });
        targets.chain(growth).collect()
    }
}

fn find(figures: &Value, path: &[String]) -> Option<f64> {
    path.iter().try_fold(figures, |value, key| value.get(key))?.as_f64()
}

fn show(value: Option<f64>) -> String {
    let decimals = |value: f64| [100.0, 10.0, 1.0].iter().filter(|limit| value < **limit).count();
    value.map_or_else(|| "-".to_owned(), |value| format!("{value:.*}", decimals(value)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_figure_is_met_missed_or_not_run() {
        let text = Table::read().unwrap().text(|part| match part {
            Part::Fleet => json!({ "placements_per_s": 49_999, "all_running_s": 60, "minutes": 1 }),
            _ => Value::Null,
        });
        let line = |start| text.lines().find(|line| line.starts_with(start)).unwrap();
        assert!(line("scheduler alone").ends_with("20000    49999  >= 50000  MISSED"), "{text}");
        assert!(line("5,000 agents").ends_with("60.0     <= 60  met"), "{text}");
        assert!(line("demo").ends_with("-      <= 9  not run"), "{text}");
    }
}
