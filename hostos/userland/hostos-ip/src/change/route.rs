//! `ip route add`, `replace` and `delete`.

use std::net::IpAddr;

use rtnetlink::Handle;
use rtnetlink::packet_route::route::{RouteAttribute, RouteFlags, RouteMessage, RouteMetric, RouteType};

use super::{
    SCOPE_GLOBAL, SCOPE_HOST, SCOPE_LINK, SCOPE_NOWHERE, SCOPES, Verb, Words, family, invalid, missing,
    prefix, unsupported,
};
use crate::IpError;
use crate::call::{Family, LOCAL_TABLE, MAIN_TABLE};

const PROTOCOL_UNSPECIFIED: u8 = 0;
const PROTOCOL_BOOT: u8 = 3;

pub(super) async fn run(
    verb: Verb,
    only: Option<Family>,
    words: &mut Words<'_>,
    handle: &Handle,
) -> Result<(), IpError> {
    let message = parse(verb == Verb::Delete, only, words)?;
    let result = match verb {
        Verb::Delete => handle.route().del(message).execute().await,
        Verb::Replace => handle.route().replace(message).execute().await,
        _ => handle.route().add(message).execute().await,
    };
    result.map_err(IpError::Kernel)
}

/// Parses a route. For a deletion, omitted attributes stay unspecified instead of getting defaults.
fn parse(is_delete: bool, only: Option<Family>, words: &mut Words<'_>) -> Result<RouteMessage, IpError> {
    let mut message = RouteMessage::default();
    let RouteMessage { header, attributes, .. } = &mut message;
    let mut to = None;
    let mut via = None::<IpAddr>;
    let mut source = None::<IpAddr>;
    let mut scope = None::<u8>;
    let mut protocol = None::<u8>;
    let mut table = MAIN_TABLE;
    while let Some(word) = words.take() {
        match word {
            "to" | "unicast" => {}
            "blackhole" => header.kind = RouteType::BlackHole,
            "unreachable" => header.kind = RouteType::Unreachable,
            "prohibit" => header.kind = RouteType::Prohibit,
            "local" => {
                header.kind = RouteType::Local;
                table = LOCAL_TABLE;
            }
            "via" => via = Some(words.value(word)?),
            "src" => source = Some(words.value(word)?),
            "dev" | "oif" => attributes.push(RouteAttribute::Oif(words.device(word)?)),
            "metric" | "priority" | "preference" => {
                attributes.push(RouteAttribute::Priority(words.value(word)?))
            }
            "mtu" => attributes.push(RouteAttribute::Metrics(vec![RouteMetric::Mtu(words.value(word)?)])),
            "table" => table = words.number(word, "default=253 main=254 local=255")?,
            "scope" => scope = Some(words.number(word, SCOPES)?),
            "proto" | "protocol" => {
                protocol = Some(words.number(word, "kernel=2 boot=3 static=4 ra=9 dhcp=16")?)
            }
            "onlink" => header.flags |= RouteFlags::OnLink,
            "default" if to.is_none() => to = Some(None),
            _ if to.is_none() => to = Some(Some(prefix(word).ok_or_else(|| invalid("prefix", word))?)),
            _ => return Err(unsupported(word)),
        }
    }
    let to = to.ok_or_else(|| missing("a destination"))?;
    let addresses: Vec<IpAddr> =
        [to.map(|(address, _)| address), via, source].into_iter().flatten().collect();
    let is_ipv6 = only.map_or(addresses.first().is_some_and(IpAddr::is_ipv6), |only| only == Family::Six);
    if let Some(other) = addresses.iter().find(|address| address.is_ipv6() != is_ipv6) {
        return Err(invalid("address of this family", &other.to_string()));
    }
    if header.kind == RouteType::Unspec && !is_delete {
        header.kind = RouteType::Unicast;
    }
    let usual_scope = match header.kind {
        _ if is_delete => SCOPE_NOWHERE,
        RouteType::Local => SCOPE_HOST,
        RouteType::Unicast if via.is_none() && !is_ipv6 => SCOPE_LINK,
        _ => SCOPE_GLOBAL,
    };
    header.address_family = family(is_ipv6);
    header.destination_prefix_length = to.map_or(0, |(_, bits)| bits);
    header.scope = scope.unwrap_or(usual_scope).into();
    header.protocol = protocol.unwrap_or(if is_delete { PROTOCOL_UNSPECIFIED } else { PROTOCOL_BOOT }).into();
    attributes.push(RouteAttribute::Table(table));
    attributes.extend(to.map(|(address, _)| RouteAttribute::Destination(address.into())));
    attributes.extend(via.map(|address| RouteAttribute::Gateway(address.into())));
    attributes.extend(source.map(|address| RouteAttribute::PrefSource(address.into())));
    Ok(message)
}
