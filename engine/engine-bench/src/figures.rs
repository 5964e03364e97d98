//! Computes and formats medians, 90th percentiles and ratios.

use serde_json::{Value, json};

/// The unit of a figure, which determines its format and whether higher or lower is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unit {
    Milliseconds,
    Mebibytes,
    /// Throughput in MB/s. Higher is better.
    MegabytesPerSecond,
    /// Throughput in Gbit/s. Higher is better.
    GigabitsPerSecond,
    /// The ratio of one figure to another. Higher is better.
    Share,
}

impl Unit {
    fn name(self) -> &'static str {
        match self {
            Unit::Milliseconds => "ms",
            Unit::Mebibytes => "MiB",
            Unit::MegabytesPerSecond => "MB/s",
            Unit::GigabitsPerSecond => "Gbit/s",
            Unit::Share => "",
        }
    }
}

/// The target for one of engined's figures.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Aim {
    /// No target. The figure is only reported.
    None,
    /// At most this fraction of dockerd's figure.
    AtMostOfDockerd(f64),
    /// The figure must be at most this multiple of the floor. Usually, the floor is the time that the kernel needs for
    /// the same work without an engine. For a growth figure, the floor is the engine's own time with fewer containers.
    AtMostOfFloor(f64),
    /// At least this multiple of dockerd's figure.
    TimesDockerd(f64),
    /// An absolute upper limit.
    AtMost(f64),
    /// An absolute lower limit.
    AtLeast(f64),
}

/// The samples of one measurement.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Series {
    values: Vec<f64>,
}

impl Series {
    pub(crate) fn push(&mut self, value: f64) {
        self.values.push(value);
    }

    /// Returns a quantile of the samples, or `None` if there are no samples. `part` is a fraction, such as 0.5 for the
    /// median.
    fn quantile(&self, part: f64) -> Option<f64> {
        let mut sorted = self.values.clone();
        sorted.sort_by(f64::total_cmp);
        let last = sorted.len().checked_sub(1)?;
        Some(sorted[(last as f64 * part).round() as usize])
    }

    pub(crate) fn median(&self) -> Option<f64> {
        self.quantile(0.5)
    }

    fn to_value(&self) -> Value {
        match (self.median(), self.quantile(0.9)) {
            (Some(median), Some(p90)) => {
                json!({ "n": self.values.len(), "median": round(median), "p90": round(p90) })
            }
            _ => Value::Null,
        }
    }
}

impl FromIterator<f64> for Series {
    fn from_iter<I: IntoIterator<Item = f64>>(samples: I) -> Self {
        Self { values: samples.into_iter().collect() }
    }
}

/// The samples of one figure for each measured engine.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Samples {
    pub(crate) reference: Series,
    pub(crate) podman: Series,
    pub(crate) floor: Series,
    pub(crate) ours: Series,
}

impl Samples {
    fn ours_by(&self, other: &Series) -> Option<f64> {
        Some(self.ours.median()? / other.median().filter(|other| *other > 0.0)?)
    }
}

/// One line of the table.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Row {
    pub(crate) name: String,
    pub(crate) unit: Unit,
    pub(crate) aim: Aim,
    pub(crate) samples: Samples,
}

impl Row {
    /// Returns engined's figure divided by dockerd's.
    fn ratio(&self) -> Option<f64> {
        self.samples.ours_by(&self.samples.reference)
    }

    fn of_podman(&self) -> Option<f64> {
        self.samples.ours_by(&self.samples.podman)
    }

    fn of_floor(&self) -> Option<f64> {
        self.samples.ours_by(&self.samples.floor)
    }

    /// Whether the target is met. `None` if there is no target or nothing to compare with.
    fn holds(&self) -> Option<bool> {
        match self.aim {
            Aim::None => None,
            Aim::AtMostOfDockerd(limit) => self.ratio().map(|ratio| ratio <= limit),
            Aim::AtMostOfFloor(limit) => self.of_floor().map(|ratio| ratio <= limit),
            Aim::TimesDockerd(least) => self.ratio().map(|ratio| ratio >= least),
            Aim::AtMost(limit) => self.samples.ours.median().map(|ours| ours <= limit),
            Aim::AtLeast(least) => self.samples.ours.median().map(|ours| ours >= least),
        }
    }

    fn aim_text(&self) -> String {
        match self.aim {
            Aim::None => String::new(),
            Aim::AtMostOfDockerd(limit) => format!("<= {limit}"),
            Aim::AtMostOfFloor(limit) => format!("<= {limit} floor"),
            Aim::TimesDockerd(least) => format!(">= {least} times"),
            Aim::AtMost(limit) => format!("<= {limit} {}", self.unit.name()).trim_end().to_owned(),
            Aim::AtLeast(least) => format!(">= {least} {}", self.unit.name()).trim_end().to_owned(),
        }
    }

    fn to_value(&self) -> Value {
        json!({
            "name": self.name,
            "unit": self.unit.name(),
            "elder": self.samples.reference.to_value(),
            "podman": self.samples.podman.to_value(),
            "floor": self.samples.floor.to_value(),
            "ours": self.samples.ours.to_value(),
            "ratio": self.ratio().map(round),
            "of_podman": self.of_podman().map(round),
            "of_floor": self.of_floor().map(round),
            "aim": self.aim_text(),
            "holds": self.holds(),
        })
    }
}

/// The table of all results.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Report {
    rows: Vec<Row>,
}

impl Report {
    pub(crate) fn add(&mut self, name: &str, unit: Unit, aim: Aim, samples: Samples) {
        let row = Row { name: name.to_owned(), unit, aim, samples };
        eprintln!("      {}", line(&row));
        self.rows.push(row);
    }

    pub(crate) fn to_json(&self) -> String {
        json!({ "rows": self.rows.iter().map(Row::to_value).collect::<Vec<_>>() }).to_string()
    }

    pub(crate) fn to_table(&self) -> String {
        let mut table = format!(
            "{:<38} {:>9} {:>9} {:>9} {:>9} {:>9} {:<7} {:>8} {:>8} {:>8}  {:<12} holds",
            "", "dockerd", "Podman", "floor", "ours", "p90", "", "/dockerd", "/Podman", "/floor", "aim"
        );
        for row in &self.rows {
            table.push('\n');
            table.push_str(&line(row));
        }
        table
    }
}

fn line(row: &Row) -> String {
    let show = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), |value| format!("{value:.2}"));
    let holds = match row.holds() {
        Some(true) => "yes",
        Some(false) => "NO",
        None => "",
    };
    let ratio = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), |value| format!("{value:.3}"));
    let Samples { reference, podman, floor, ours } = &row.samples;
    let text = format!(
        "{:<38} {:>9} {:>9} {:>9} {:>9} {:>9} {:<7} {:>8} {:>8} {:>8}  {:<12} {holds}",
        row.name,
        show(reference.median()),
        show(podman.median()),
        show(floor.median()),
        show(ours.median()),
        show(ours.quantile(0.9)),
        row.unit.name(),
        ratio(row.ratio()),
        ratio(row.of_podman()),
        ratio(row.of_floor()),
        row.aim_text(),
    );
    text.trim_end().to_owned()
}

fn round(value: f64) -> f64 {
    (value * 1000.0).round() / 1000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(aim: Aim, reference: &[f64], ours: &[f64]) -> Row {
        let series = |samples: &[f64]| samples.iter().copied().collect();
        Row {
            name: "x".into(),
            unit: Unit::Milliseconds,
            aim,
            samples: Samples { reference: series(reference), ours: series(ours), ..Samples::default() },
        }
    }

    #[test]
    fn quantiles_are_of_the_sorted_samples() {
        let series: Series = (0..=10).rev().map(f64::from).collect();
        assert_eq!((series.median(), series.quantile(0.9)), (Some(5.0), Some(9.0)));
        assert_eq!(Series::default().median(), None);
    }

    #[test]
    fn a_ratio_is_ours_by_dockerds_and_compared_with_the_target() {
        let faster = row(Aim::AtMostOfDockerd(0.2), &[100.0, 90.0, 110.0], &[10.0]);
        assert_eq!((faster.ratio(), faster.holds()), (Some(0.1), Some(true)));
        assert_eq!(row(Aim::TimesDockerd(3.0), &[10.0], &[29.0]).holds(), Some(false));
        assert_eq!(row(Aim::AtMost(25.0), &[], &[25.0]).holds(), Some(true));
        assert_eq!(row(Aim::AtLeast(1.0), &[], &[0.9]).holds(), Some(false));
        assert_eq!(row(Aim::AtMostOfDockerd(0.2), &[], &[1.0]).holds(), None);
    }

    #[test]
    fn the_floor_and_podman_have_ratios_of_their_own() {
        let mut row = row(Aim::AtMostOfFloor(2.0), &[100.0], &[10.0]);
        assert_eq!(row.holds(), None);
        row.samples.floor.push(4.0);
        row.samples.podman.push(50.0);
        let value = row.to_value();
        assert_eq!(
            (&value["of_floor"], &value["of_podman"], row.holds()),
            (&json!(2.5), &json!(0.2), Some(false))
        );
    }

    #[test]
    fn the_object_has_what_the_table_has() {
        let report = Report { rows: vec![row(Aim::AtMostOfDockerd(0.15), &[4.0], &[1.0])] };
        let value: Value = serde_json::from_str(&report.to_json()).unwrap();
        let row = &value["rows"][0];
        assert_eq!((row["ratio"].as_f64(), row["holds"].as_bool()), (Some(0.25), Some(false)));
        assert_eq!(row["elder"]["n"], 1);
        assert!(report.to_table().lines().last().unwrap().ends_with("<= 0.15      NO"));
    }
}
