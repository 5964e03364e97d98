//! The setting `--sleep-after`, which a local machine reads when it starts. The machine sleeps and wakes by itself.

use std::fs;
use std::path::Path;

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_store::Image;
use sleep_core::{Delay, FEATURE, FILE};

/// Returns the delay that the user chose for the machine in this directory.
pub fn recorded(dir: &Path) -> Option<Delay> {
    fs::read_to_string(dir.join(FILE)).ok()?.parse().ok()
}

pub fn save(dir: &Path, delay: Delay) -> Result<(), Failure> {
    Ok(machine_store::write_atomic(&dir.join(FILE), delay.to_string().as_bytes(), 0o600)?)
}

/// Fails if the delay would have no effect.
pub fn check(context: &Context, machine: &Machine, delay: Delay) -> Result<(), Failure> {
    let name = &machine.record.name;
    if delay.duration().is_none() {
        return Ok(());
    }
    let stop = format!("stop it with `rmachine stop {name}` while you do not need it");
    let Some(image) = machine.kind.hypervisor().and(machine.driver.image()) else {
        return Err(Failure::new("only machines that run on this workstation sleep").hint(stop));
    };
    if let Some(cluster) = &machine.record.host_options.cluster {
        return Err(
            Failure::new(format!("`{name}` is in cluster `{cluster}`, and members never sleep")).hint(stop)
        );
    }
    // A machine with a boot disk may have updated itself, so its recorded image may be out of date.
    if machine.record.driver["Boot"].is_string() {
        return Ok(());
    }
    if !Image::find(&context.store, &image)?.manifest.features.iter().any(|feature| feature == FEATURE) {
        return Err(Failure::new(format!("the image {image} of machine `{name}` is too old to sleep"))
            .hint(format!("change it to a newer one first: `rmachine upgrade {name}`")));
    }
    Ok(())
}

/// Stores the delay. Returns whether it has changed.
pub fn set(machine: &Machine, delay: Delay) -> Result<bool, Failure> {
    let name = &machine.record.name;
    let dir = &machine.place.dir;
    let before = recorded(dir).unwrap_or_default();
    save(dir, delay)?;
    match delay.duration() {
        Some(_) => eprintln!("{name} sleeps after {delay} without use"),
        None => eprintln!("{name} never sleeps"),
    }
    Ok(delay != before)
}
