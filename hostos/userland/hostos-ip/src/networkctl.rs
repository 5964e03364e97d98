//! Implements `networkctl list` and `status` by querying the kernel. PID 1 handles the commands that change links.

use std::ffi::OsString;
use std::net::IpAddr;
use std::process::ExitCode;

use rtnetlink::packet_route::link::LinkFlags;

use crate::addresses::{self, Address};
use crate::links::{self, Link};
use crate::{IpError, display, routes};

/// networkd's operational states, from the worst to the best.
const STATES: [&str; 6] = ["off", "no-carrier", "carrier", "degraded", "enslaved", "routable"];

/// Runs `networkctl`. The first argument is the program's name. Commands other than `list` and `status` go to
/// `otherwise`.
pub fn networkctl(args: Vec<OsString>, otherwise: fn(Vec<OsString>) -> ExitCode) -> ExitCode {
    let words = args.iter().skip(1).map(|arg| arg.to_string_lossy().into_owned());
    let (options, words): (Vec<_>, Vec<_>) = words.partition(|word| word.starts_with('-'));
    let (verb, names) = words.split_first().map_or(("list", &[][..]), |(verb, names)| (verb.as_str(), names));
    let is_known =
        |it: &String| ["-a", "--all", "-l", "--full", "--no-legend", "--no-pager"].contains(&it.as_str());
    if !["list", "status"].contains(&verb) || !options.iter().all(is_known) {
        return otherwise(args);
    }
    let has = |name: &str| options.iter().any(|option| option == name);
    crate::report(async {
        let network = Network::read().await?;
        let chosen: Vec<&Link> = match names {
            [] => network.links.iter().collect(),
            _ => names.iter().map(|name| links::find(&network.links, name)).collect::<Result<_, _>>()?,
        };
        Ok(match verb {
            "list" => network.list(&chosen, !has("--no-legend")),
            _ if names.is_empty() && !has("-a") && !has("--all") => network.summary(),
            _ => chosen.iter().map(|link| network.status(link)).collect::<Vec<_>>().join("\n"),
        })
    })
}

struct Network {
    links: Vec<Link>,
    addresses: Vec<Address>,
    /// The default gateways, each with the name of its link.
    gateways: Vec<(IpAddr, String)>,
}

impl Network {
    async fn read() -> Result<Self, IpError> {
        let handle = crate::connect()?;
        let links = links::list(&handle, false).await?;
        Ok(Self {
            addresses: addresses::list(&handle).await?,
            gateways: routes::gateways(&handle, &links).await?,
            links,
        })
    }

    /// Returns the link's operational state as an index into [`STATES`].
    fn state(&self, link: &Link) -> usize {
        let has = |scope: &str| self.addresses.iter().any(|it| it.link == link.index && it.scope == scope);
        if !link.flags.contains(LinkFlags::LowerUp) {
            return link.flags.contains(LinkFlags::Up).into();
        }
        let reached =
            [true, true, true, has("link"), link.controller.is_some(), has("global") || has("site")];
        reached.iter().rposition(|is_reached| *is_reached).unwrap_or(0)
    }

    fn list(&self, links: &[&Link], has_legend: bool) -> String {
        let width = links.iter().map(|link| link.name.len()).fold(4, usize::max);
        let row = |index: &str, name: &str, kind: &str, state: &str| {
            format!("{index:>3} {name:width$} {kind:8} {state}\n")
        };
        let rows: String = links
            .iter()
            .map(|it| row(&it.index.to_string(), &it.name, &kind(it), STATES[self.state(it)]))
            .collect();
        if has_legend {
            format!("{}{rows}\n{} links listed.\n", row("IDX", "LINK", "TYPE", "OPERATIONAL"), links.len())
        } else {
            rows
        }
    }

    fn summary(&self) -> String {
        let best = self.links.iter().map(|link| self.state(link)).max().unwrap_or(0);
        let addresses = self.addresses.iter().filter(|it| it.scope != "host");
        let resolver = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
        let setting = |key: &'static str| {
            resolver.lines().filter_map(move |it| it.strip_prefix(key)).flat_map(str::split_whitespace)
        };
        [
            field("State", [STATES[best]]),
            field(
                "Address",
                addresses.map(|it| format!("{} on {}", it.address, links::name_of(&self.links, it.link))),
            ),
            field("Gateway", self.gateways.iter().map(|(address, link)| format!("{address} on {link}"))),
            field("DNS", setting("nameserver")),
            field("Search Domains", setting("search")),
        ]
        .concat()
    }

    fn status(&self, link: &Link) -> String {
        [
            format!("● {}: {}\n", link.index, link.name),
            field("State", [STATES[self.state(link)]]),
            field("Type", [kind(link)]),
            field("Hardware Address", [display::hardware(&link.hardware, link.layer)]),
            field("MTU", [link.mtu]),
            field("Master", link.controller.map(|index| links::name_of(&self.links, index))),
            field("Address", self.addresses.iter().filter(|it| it.link == link.index).map(|it| it.address)),
            field(
                "Gateway",
                self.gateways.iter().filter(|(_, name)| *name == link.name).map(|(address, _)| address),
            ),
        ]
        .concat()
    }
}

fn kind(link: &Link) -> String {
    let own = link
        .kind
        .clone()
        .filter(|kind| ["bond", "bridge", "vlan", "vxlan", "wireguard"].contains(&kind.as_str()));
    own.unwrap_or_else(|| display::layer(link.layer))
}

/// Formats a named field with one line for each value.
fn field(name: &str, values: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    let mut label = format!("{name}:");
    values.into_iter().map(|value| format!("{:>18} {value}\n", std::mem::take(&mut label))).collect()
}
