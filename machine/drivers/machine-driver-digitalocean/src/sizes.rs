//! Lists what DigitalOcean offers after a region has refused a droplet.
//!
//! No other region is tried, because each region is a data centre with its own VPCs and custom images, and most are in
//! other countries.

use serde::Deserialize;

use crate::DropletConfig;
use crate::client::Client;

/// The number of other sizes that an error lists.
const MAX_SIZES: usize = 5;

#[derive(Deserialize)]
struct Size {
    slug: String,
    /// The memory in MiB.
    memory: u32,
    vcpus: u32,
    /// The price in US dollars.
    price_monthly: f64,
    regions: Vec<String>,
    available: bool,
}

impl Client<'_> {
    /// Returns the hint for a droplet that its region refused. `is_bound` says that other machines keep the droplet in
    /// that region.
    pub(crate) fn advice(&self, config: &DropletConfig, is_bound: bool) -> String {
        let flags = if is_bound { "" } else { " or `--digitalocean-region`" };
        let advice = format!("try again later, or choose another `--digitalocean-size`{flags}");
        // The refusal matters more than a failure to list the alternatives, for which the token may lack the scope.
        let lines = alternatives(self.list("/v2/sizes?", "sizes").unwrap_or_default(), config, is_bound);
        if lines.is_empty() {
            return advice;
        }
        format!("{advice}. DigitalOcean lists these as available:\n  {}", lines.join("\n  "))
    }
}

/// Describes the same size in other regions, and the region's cheapest sizes with at least as much memory.
fn alternatives(mut sizes: Vec<Size>, config: &DropletConfig, is_bound: bool) -> Vec<String> {
    let describe = |Size { slug, memory, vcpus, price_monthly, .. }: &Size, regions: &str| {
        format!(
            "{slug} ({vcpus} vCPU, {} GB) in {regions}: ${price_monthly:.2} a month",
            f64::from(*memory) / 1024.0
        )
    };
    let Some(index) = sizes.iter().position(|size| size.slug == config.size) else { return Vec::new() };
    let mut wanted = sizes.remove(index);
    wanted.regions.retain(|region| *region != config.region);
    let mut lines = Vec::new();
    if wanted.available && !is_bound && !wanted.regions.is_empty() {
        lines.push(describe(&wanted, &wanted.regions.join(", ")));
    }
    sizes.retain(|size| {
        size.available && size.memory >= wanted.memory && size.regions.contains(&config.region)
    });
    sizes.sort_by(|a, b| a.price_monthly.total_cmp(&b.price_monthly));
    lines.extend(sizes.iter().take(MAX_SIZES).map(|size| describe(size, &config.region)));
    lines
}
