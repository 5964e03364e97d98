//! Chooses the locations in which a server is requested, and lists what is in stock if all of them refuse.
//!
//! Hetzner's `available` is wrong in both directions, so it only orders the attempts. The attempts stay within one
//! network zone, because a network spans only one, and they never raise the price.

use machine_cloud::{ApiResult, optional};
use machine_core::driver::DriverError;
use serde_json::Value;

use crate::Hetzner;
use crate::api::{Api, Object};
use crate::create::NewServer;

/// The name of the label in which a cluster's network records the location of its first server.
pub(crate) const LABEL: &str = "rmachine-location";
const DEFAULT_ZONE: &str = "eu-central";
/// The number of alternatives that an error lists.
const MAX_ALTERNATIVES: usize = 6;

/// The locations to try for one server.
pub(crate) struct Choice {
    /// The locations' names, in the order of the attempts. There is at least one.
    pub(crate) names: Vec<String>,
    /// The network zone of these locations.
    pub(crate) zone: String,
    /// Whether a network keeps the server in that zone.
    is_bound: bool,
    /// All of Hetzner's locations.
    locations: Vec<Object>,
}

/// A server type in one location.
struct Offer<'a> {
    location: &'a str,
    zone: &'a str,
    is_in_stock: bool,
    /// The monthly net price. It is infinite if Hetzner names none, so that the offer is no substitute for another.
    price: f64,
}

/// Chooses the locations for `server`. `network` is the cluster's network, if that exists already.
pub(crate) fn choose(
    settings: &Hetzner,
    api: &Api<'_>,
    server: &NewServer<'_>,
    network: Option<&Object>,
) -> ApiResult<Choice> {
    let refuse = |message: String| {
        let hint = "choose a `--hetzner-server-location` from `hcloud location list`";
        Err(DriverError::check(message).hint(hint).into())
    };
    let locations = api.list("locations", ("sort", "id"))?;
    let users_network = first_of(api, "network", &server.networks)?;
    let bound_zone = network.or(users_network.as_ref()).and_then(zone_of_network);
    // A volume can be attached only in its own location.
    let volume = first_of(api, "volume", &server.volumes)?;
    let required = settings.server_location.as_deref().or_else(|| volume.as_ref()?.location());

    let (zone, names) = if let Some(name) = required {
        let Some(location) = locations.iter().find(|it| it.name == name || name.parse() == Ok(it.id)) else {
            return refuse(format!("Hetzner has no location `{name}`"));
        };
        if let Some(zone) = bound_zone.filter(|zone| *zone != zone_of(location)) {
            let whose = if network.is_some() { "cluster's" } else { "server's" };
            return refuse(format!(
                "the {whose} network is in the zone {zone}, and {} is not",
                location.name
            ));
        }
        (zone_of(location).to_owned(), vec![location.name.clone()])
    } else {
        let kind = api.named("server_types", &settings.server_type)?;
        let preferred = network.and_then(|network| network.labels.get(LABEL)).map(String::as_str);
        let attempts = attempts(offers(&kind, &locations), bound_zone, preferred);
        let Some(first) = attempts.first() else {
            let within = bound_zone.map(|zone| format!(" in {zone}, the zone of the server's network"));
            let message = format!("Hetzner has no `{}` servers{}", kind.name, within.unwrap_or_default());
            let zone = bound_zone.unwrap_or(DEFAULT_ZONE).to_owned();
            let choice = Choice { names: Vec::new(), zone, is_bound: bound_zone.is_some(), locations };
            return Err(DriverError::check(message).hint(choice.advice(settings, api)).into());
        };
        (first.zone.to_owned(), attempts.iter().map(|offer| offer.location.to_owned()).collect())
    };
    Ok(Choice { names, zone, is_bound: bound_zone.is_some(), locations })
}

/// Selects and orders the offers to try. The `preferred` location, or else the zone's first, sets the highest price.
fn attempts<'a>(mut offers: Vec<Offer<'a>>, zone: Option<&str>, preferred: Option<&str>) -> Vec<Offer<'a>> {
    let default = offers.iter().min_by_key(|offer| offer.zone != DEFAULT_ZONE).map(|offer| offer.zone);
    offers.retain(|offer| Some(offer.zone) == zone.or(default));
    let is_other = |offer: &Offer<'_>| Some(offer.location) != preferred;
    let highest = offers.iter().min_by_key(|offer| is_other(offer)).map_or(0.0, |offer| offer.price);
    offers.retain(|offer| offer.price <= highest);
    offers.sort_by_key(|offer| (is_other(offer), !offer.is_in_stock));
    offers
}

impl Choice {
    /// Returns the hint for a server that none of the locations would create.
    pub(crate) fn advice(&self, settings: &Hetzner, api: &Api<'_>) -> String {
        let advice =
            "try again later, or choose another `--hetzner-server-type` or `--hetzner-server-location`";
        // The refusal matters more than a failure to list the alternatives.
        let types = api.list_all("server_types").unwrap_or_default();
        let lines = self.alternatives(&settings.server_type, &types);
        if lines.is_empty() {
            return advice.into();
        }
        format!("{advice}. Hetzner lists these as in stock, at these net prices:\n  {}", lines.join("\n  "))
    }

    /// Describes the cheapest offers that could replace the type `name`: those with the same architecture and at least
    /// as much memory.
    fn alternatives(&self, name: &str, types: &[Object]) -> Vec<String> {
        let Some(wanted) = types.iter().find(|kind| kind.name == name) else { return Vec::new() };
        let memory = |kind: &Object| kind.other["memory"].as_f64().unwrap_or_default();
        let fits =
            |kind: &&Object| kind.architecture == wanted.architecture && memory(kind) >= memory(wanted);
        let mut lines: Vec<(f64, String)> = Vec::new();
        for kind in types.iter().filter(fits) {
            let is_wanted = kind.name == name;
            let mut offers = offers(kind, &self.locations);
            offers.retain(|offer| offer.is_in_stock && offer.price.is_finite());
            offers.retain(|offer| offer.zone == self.zone || is_wanted && !self.is_bound);
            offers.retain(|offer| !is_wanted || self.names.iter().all(|tried| tried != offer.location));
            offers.sort_by(|a, b| a.price.total_cmp(&b.price));
            for group in offers.chunk_by(|a, b| a.price.total_cmp(&b.price).is_eq()) {
                let price = group[0].price;
                let size = format!("{} vCPU, {} GB", kind.other["cores"], memory(kind));
                let locations: Vec<&str> = group.iter().map(|offer| offer.location).collect();
                let locations = locations.join(", ");
                lines.push((price, format!("{} ({size}) in {locations}: {price:.2} a month", kind.name)));
            }
        }
        lines.sort_by(|a, b| a.0.total_cmp(&b.0));
        lines.into_iter().take(MAX_ALTERNATIVES).map(|(_, line)| line).collect()
    }
}

/// Returns a type's offers, in the order of `locations`. A price alone is not an offer, unless the type has no list of
/// locations.
fn offers<'a>(kind: &Object, locations: &'a [Object]) -> Vec<Offer<'a>> {
    let offer = |location: &'a Object| {
        let price = kind.items("prices").iter().find(|price| price["location"] == location.name);
        let entry = match kind.other["locations"].as_array() {
            Some(entries) => entries.iter().find(|entry| entry["name"] == location.name)?,
            None => price?,
        };
        let monthly = |price: &Value| price["price_monthly"]["net"].as_str()?.parse::<f64>().ok();
        Some(Offer {
            location: &location.name,
            zone: zone_of(location),
            is_in_stock: entry["available"] != false,
            price: price.and_then(monthly).unwrap_or(f64::INFINITY),
        })
    };
    locations.iter().filter_map(offer).collect()
}

/// Fetches the first of the user's resources of this kind. Hetzner reports a wrong id when the server is requested.
fn first_of(api: &Api<'_>, kind: &str, ids: &[u64]) -> ApiResult<Option<Object>> {
    ids.first().map_or(Ok(None), |id| optional(api.get(&format!("/{kind}s/{id}"), kind)))
}

pub(crate) fn zone_of(location: &Object) -> &str {
    location.other["network_zone"].as_str().unwrap_or_default()
}

pub(crate) fn zone_of_network(network: &Object) -> Option<&str> {
    network.other["subnets"][0]["network_zone"].as_str()
}
