//! Collects the rounds of a comparison into rows.

use std::collections::BTreeMap;

use crate::Row;

/// The measurements by name, each with one list of per-round results for each program.
#[derive(Default)]
pub(crate) struct Table {
    names: Vec<(String, &'static str)>,
    values: BTreeMap<(String, bool), Vec<f64>>,
}

impl Table {
    pub(crate) fn add(&mut self, name: &str, aim: &'static str, is_ours: bool, value: f64) {
        if !self.names.iter().any(|(known, _)| known == name) {
            self.names.push((name.to_owned(), aim));
        }
        self.values.entry((name.to_owned(), is_ours)).or_default().push(value);
    }

    pub(crate) fn rows(&self) -> Vec<Row> {
        let of = |name: &String, is_ours| median(self.values.get(&(name.clone(), is_ours)));
        let row = |(name, aim): &(String, &'static str)| Row {
            name: name.clone(),
            elder: of(name, false),
            ours: of(name, true),
            aim,
        };
        self.names.iter().map(row).collect()
    }
}

fn median(values: Option<&Vec<f64>>) -> f64 {
    let mut values = values.cloned().unwrap_or_default();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_medians_in_the_order_of_the_work() {
        let mut table = Table::default();
        for value in [3.0, 1.0, 2.0] {
            table.add("b", "", false, value);
            table.add("b", "", true, value * 2.0);
        }
        table.add("a", "", true, 1.0);
        let rows = table.rows();
        assert_eq!((rows[0].name.as_str(), rows[0].elder, rows[0].ours), ("b", 2.0, 4.0));
        assert_eq!(rows[0].ratio(), 2.0);
        assert_eq!((rows[1].name.as_str(), rows[1].elder, rows[1].ratio()), ("a", 0.0, 0.0));
    }
}
