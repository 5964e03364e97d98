//! `ip address add`, `replace`, `delete` and `flush`.

use std::net::{IpAddr, Ipv4Addr};

use futures_util::TryStreamExt as _;
use rtnetlink::Handle;
use rtnetlink::packet_route::address::{AddressAttribute, AddressCacheInfo, AddressFlags, AddressMessage};

use super::{SCOPE_GLOBAL, SCOPE_HOST, SCOPES, Verb, Words, family, invalid, missing, prefix, unsupported};
use crate::IpError;
use crate::call::Family;

const FOREVER: &str = "forever=4294967295";

pub(super) async fn run(
    verb: Verb,
    only: Option<Family>,
    words: &mut Words<'_>,
    handle: &Handle,
) -> Result<(), IpError> {
    if verb == Verb::Flush {
        return flush(only, words, handle).await;
    }
    let message = parse(words)?;
    let result = match verb {
        Verb::Delete => handle.address().del(message).execute().await,
        Verb::Replace => handle.address().replace(message).execute().await,
        _ => handle.address().add(message).execute().await,
    };
    result.map_err(IpError::Kernel)
}

fn parse(words: &mut Words<'_>) -> Result<AddressMessage, IpError> {
    let mut message = AddressMessage::default();
    let mut local = None;
    let mut peer = None;
    let mut broadcast = None;
    let mut scope = None::<u8>;
    let mut valid = None::<u32>;
    let mut preferred = None::<u32>;
    let mut flags = AddressFlags::empty();
    while let Some(word) = words.take() {
        match word {
            "dev" => message.header.index = words.device(word)?,
            "local" => local = Some(words.read(word, prefix)?),
            "peer" => peer = Some(words.read(word, prefix)?),
            "brd" | "broadcast" => broadcast = Some(words.read(word, Some)?),
            "label" => message.attributes.push(AddressAttribute::Label(words.value(word)?)),
            "scope" => scope = Some(words.number(word, SCOPES)?),
            "valid_lft" => valid = Some(words.number(word, FOREVER)?),
            "preferred_lft" => preferred = Some(words.number(word, FOREVER)?),
            "nodad" => flags |= AddressFlags::NoDad,
            "noprefixroute" => flags |= AddressFlags::NoPrefixRoute,
            _ if local.is_none() => local = Some(prefix(word).ok_or_else(|| invalid("address", word))?),
            _ => return Err(unsupported(word)),
        }
    }
    let (address, own_bits) = local.ok_or_else(|| missing("an address"))?;
    if message.header.index == 0 {
        return Err(missing("\"dev\""));
    }
    let (other, bits) = peer.unwrap_or((address, own_bits));
    message.header.family = family(address.is_ipv6());
    message.header.prefix_len = bits;
    message.header.scope =
        scope.unwrap_or(if address.is_loopback() { SCOPE_HOST } else { SCOPE_GLOBAL }).into();
    message.attributes.extend([AddressAttribute::Local(address), AddressAttribute::Address(other)]);
    message.attributes.push(AddressAttribute::Flags(flags));
    if let Some(word) = broadcast {
        let hosts = Ipv4Addr::from_bits(u32::MAX.checked_shr(bits.into()).unwrap_or(0));
        message.attributes.push(AddressAttribute::Broadcast(match (word, address) {
            ("+", IpAddr::V4(address)) => address | hosts,
            _ => word.parse().map_err(|_| invalid("broadcast", word))?,
        }));
    }
    if valid.or(preferred).is_some() {
        let mut lifetimes = AddressCacheInfo::default();
        lifetimes.ifa_valid = valid.unwrap_or(u32::MAX);
        lifetimes.ifa_preferred = preferred.unwrap_or(u32::MAX);
        message.attributes.push(AddressAttribute::CacheInfo(lifetimes));
    }
    Ok(message)
}

async fn flush(only: Option<Family>, words: &mut Words<'_>, handle: &Handle) -> Result<(), IpError> {
    let mut index = None;
    let mut scope = None::<u8>;
    while let Some(word) = words.take() {
        match word {
            "dev" => index = Some(words.device(word)?),
            "scope" => scope = Some(words.number(word, SCOPES)?),
            name if index.is_none() => index = Some(words.index(name)?),
            _ => return Err(unsupported(word)),
        }
    }
    let request = handle.address().dump().match_ifindex(index.ok_or_else(|| missing("\"dev\""))?);
    let found: Vec<AddressMessage> = request.execute().try_collect().await.map_err(IpError::Kernel)?;
    // Secondary addresses are listed last, and would go with their primary one.
    for message in found.into_iter().rev() {
        if only.is_none_or(|only| family(only == Family::Six) == message.header.family)
            && scope.is_none_or(|scope| scope == u8::from(message.header.scope))
        {
            handle.address().del(message).execute().await.map_err(IpError::Kernel)?;
        }
    }
    Ok(())
}
