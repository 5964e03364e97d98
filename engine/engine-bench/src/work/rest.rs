//! Measures the memory use of idle engines.

use std::time::Duration;

use anyhow::Result;

use crate::figures::{Aim, Report, Samples, Series, Unit};
use crate::memory;
use crate::pair::Pair;

/// The time that an engine gets to become idle after starting or working.
const SETTLE: Duration = Duration::from_secs(6);

pub(super) fn measure(pair: &Pair, report: &mut Report, name: &str, aim: Aim) -> Result<()> {
    std::thread::sleep(SETTLE);
    let reference: Series = pair.reference.iter().map(memory::of).collect::<Result<_>>()?;
    let ours: Series = [memory::of(&pair.ours)?].into_iter().collect();
    report.add(name, Unit::Mebibytes, aim, Samples { reference, ours, ..Samples::default() });
    Ok(())
}
