//! Hetzner's locations and server types. A type may have a price in a location that does not offer it.

use serde_json::{Value, json};

const LOCATIONS: [(&str, &str); 4] =
    [("ash", "us-east"), ("fsn1", "eu-central"), ("nbg1", "eu-central"), ("hel1", "eu-central")];

/// The state of a type in one location, with its monthly price.
#[derive(Clone, Copy)]
enum Offer {
    InStock(f64),
    SoldOut(f64),
    OnlyPriced(f64),
}

use Offer::{InStock, OnlyPriced, SoldOut};

/// Each type's name, architecture, memory in GB, and offers in the order of [`LOCATIONS`].
const TYPES: [(&str, &str, u32, [Offer; 4]); 6] = [
    ("cx23", "x86", 4, [InStock(6.99), InStock(5.49), InStock(5.49), InStock(5.49)]),
    ("cax11", "arm", 4, [OnlyPriced(5.99), InStock(5.99), InStock(5.99), InStock(5.99)]),
    ("cpx12", "x86", 2, [OnlyPriced(9.99), InStock(9.99), InStock(9.99), InStock(9.99)]),
    ("cpx22", "x86", 4, [OnlyPriced(19.49), SoldOut(19.49), InStock(19.49), InStock(19.49)]),
    ("cpx21", "x86", 4, [InStock(24.99), OnlyPriced(9.49), InStock(9.49), InStock(10.49)]),
    ("cx33", "x86", 8, [OnlyPriced(8.49), SoldOut(8.49), SoldOut(8.49), SoldOut(8.49)]),
];

pub(super) fn locations() -> Vec<Value> {
    (1..)
        .zip(LOCATIONS)
        .map(|(id, (name, zone))| json!({ "id": id, "name": name, "network_zone": zone }))
        .collect()
}

/// Returns the network zone of a location. Without a location, the mock chooses one in America.
pub(super) fn zone_of(location: &Value) -> &'static str {
    LOCATIONS.iter().find(|(name, _)| location == name).unwrap_or(&LOCATIONS[0]).1
}

pub(super) fn server_types(hides_stock: bool) -> Vec<Value> {
    let mut types = Vec::new();
    for (id, (name, architecture, memory, offers)) in (1..).zip(TYPES) {
        let mut prices = Vec::new();
        let mut locations = Vec::new();
        for ((location, _), offer) in LOCATIONS.into_iter().zip(offers) {
            let (InStock(price) | SoldOut(price) | OnlyPriced(price)) = offer;
            prices.push(json!({ "location": location, "price_monthly": { "net": format!("{price:.10}") } }));
            if !matches!(offer, OnlyPriced(_)) {
                let is_available = matches!(offer, InStock(_)) && !hides_stock;
                locations.push(json!({ "name": location, "available": is_available }));
            }
        }
        types.push(json!({
            "id": id, "name": name, "architecture": architecture, "cores": 2, "memory": memory,
            "prices": prices, "locations": locations,
        }));
    }
    types
}
