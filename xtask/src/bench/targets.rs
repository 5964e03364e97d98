//! `cargo xtask bench`: compares measurements with the targets and limits in `xtask/targets.toml`.

use anyhow::{Context, Result, ensure};
use clap::ValueEnum as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::parts::Part;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Table {
    /// The rows that are ratios of two figures from one run.
    target: Vec<Row>,
    /// The rows that are absolute figures.
    limit: Vec<Row>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Row {
    what: String,
    part: Part,
    figure: Vec<String>,
    /// The path of the measured value by which `figure` is divided, if the row is a ratio.
    of: Option<Vec<String>>,
    /// The bound that the figure should meet. Without a bound, the figure is only reported.
    bound: Option<Bound>,
}

#[derive(Clone, Copy, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
enum Bound {
    AtMost(f64),
    AtLeast(f64),
}

/// Measures and prints the table. Fails only if a part cannot be measured, not if a target is missed.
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
        let section = |(head, bound, rows): (&str, &str, &Vec<Row>)| {
            let lines: Vec<_> = rows.iter().map(|row| row.line(figures)).collect();
            format!("{head:<56}{:>8}{bound:>10}\n{}", "today", lines.join("\n"))
        };
        [("ratios", "target", &self.target), ("absolute figures", "limit", &self.limit)]
            .map(section)
            .join("\n\n")
    }

    fn json(&self, figures: fn(Part) -> Value) -> Value {
        let rows = self.target.iter().chain(&self.limit);
        rows.map(|row| (&row.what, json!({ "today": row.today(figures), "target": row.bound }))).collect()
    }
}

impl Row {
    fn today(&self, figures: fn(Part) -> Value) -> Option<f64> {
        let figures = figures(self.part);
        let divisor = self.of.as_ref().map_or(Some(1.0), |path| find(&figures, path))?;
        Some(find(&figures, &self.figure)? / divisor)
    }

    fn line(&self, figures: fn(Part) -> Value) -> String {
        let today = self.today(figures);
        let (bound, is_met) = match self.bound {
            None => return format!("{:<56}{:>8}", self.what, show(today)),
            Some(Bound::AtMost(maximum)) => (format!("<= {maximum}"), today.map(|today| today <= maximum)),
            Some(Bound::AtLeast(least)) => (format!(">= {least}"), today.map(|today| today >= least)),
        };
        let verdict = is_met.map_or("not run", |is_met| if is_met { "met" } else { "MISSED" });
        format!("{:<56}{:>8}{bound:>10}  {verdict}", self.what, show(today))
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
    fn a_figure_is_met_missed_not_run_or_only_reported() {
        let text = Table::read().unwrap().text(|part| match part {
            Part::Machine => json!({ "ls_500_ms": 55, "ls_50_ms": 5, "image_mb": 52.5 }),
            Part::Shell => json!({ "start": { "ours": 1 } }),
            Part::Mesh => json!({ "failing_s": 2, "minutes": 1 }),
            _ => Value::Null,
        });
        let line = |start| text.lines().find(|line| line.starts_with(start)).unwrap();
        assert!(line("`rmachine ls`").ends_with("11.0     <= 10  MISSED"), "{text}");
        assert!(line("image (").ends_with(" 52.5"), "{text}");
        assert!(line("requests fail").ends_with("2.00      <= 2  met"), "{text}");
        assert!(line("start of the shell").ends_with("not run"), "{text}");
        assert!(line("demo").ends_with("-      <= 9  not run"), "{text}");
    }
}
