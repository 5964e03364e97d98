//! Lists what DigitalOcean offers, to choose regions and to explain a refusal.

use machine_cloud::ApiResult;
use serde::Deserialize;

use crate::client::Client;

const SIZES: &str = "/v2/sizes?";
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
    /// Returns the regions that offer a size, or `None` if the token may not read sizes.
    pub(crate) fn regions_of_size(&self, slug: &str) -> ApiResult<Option<Vec<String>>> {
        let sizes: Vec<Size> = self.list_if_allowed(SIZES, "sizes")?;
        if sizes.is_empty() {
            return Ok(None);
        }
        Ok(Some(sizes.into_iter().filter(|size| size.slug == slug).flat_map(|size| size.regions).collect()))
    }

    /// Returns the hint for a droplet that the `tried` regions refused. `is_bound` says that other machines keep the
    /// droplet in its region.
    pub(crate) fn advice(&self, size: &str, tried: &[String], is_bound: bool) -> String {
        let flags = if is_bound { "" } else { " or `--digitalocean-region`" };
        let advice = format!("try again later, or choose another `--digitalocean-size`{flags}");
        // The refusal matters more than a failure to list the alternatives, for which the token may lack the scope.
        let lines = alternatives(self.list(SIZES, "sizes").unwrap_or_default(), size, tried, is_bound);
        if lines.is_empty() {
            return advice;
        }
        format!("{advice}. DigitalOcean lists these as available:\n  {}", lines.join("\n  "))
    }
}

/// Describes the same size in other regions, and the first region's cheapest sizes with at least as much memory.
fn alternatives(mut sizes: Vec<Size>, slug: &str, tried: &[String], is_bound: bool) -> Vec<String> {
    let first = &tried[0];
    let describe = |Size { slug, memory, vcpus, price_monthly, .. }: &Size, regions: &str| {
        format!(
            "{slug} ({vcpus} vCPU, {} GB) in {regions}: ${price_monthly:.2} a month",
            f64::from(*memory) / 1024.0
        )
    };
    let Some(index) = sizes.iter().position(|size| size.slug == slug) else { return Vec::new() };
    let mut wanted = sizes.remove(index);
    wanted.regions.retain(|region| !tried.contains(region));
    let mut lines = Vec::new();
    if wanted.available && !is_bound && !wanted.regions.is_empty() {
        lines.push(describe(&wanted, &wanted.regions.join(", ")));
    }
    sizes.retain(|size| size.available && size.memory >= wanted.memory && size.regions.contains(first));
    sizes.sort_by(|a, b| a.price_monthly.total_cmp(&b.price_monthly));
    lines.extend(sizes.iter().take(MAX_SIZES).map(|size| describe(size, first)));
    lines
}
