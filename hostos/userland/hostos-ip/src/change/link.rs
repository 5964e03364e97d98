//! `ip link add`, `set` and `delete`.

use std::fs::File;
use std::os::fd::AsRawFd as _;

use rtnetlink::Handle;
use rtnetlink::packet_core::DefaultNla;
use rtnetlink::packet_route::link::{
    InfoBond, InfoBridge, InfoData, InfoKind, InfoMacVlan, InfoVeth, InfoVlan, LinkAttribute, LinkFlags,
    LinkInfo, LinkMessage,
};

use super::{Verb, Words, invalid, missing, unsupported};
use crate::IpError;

const SWITCH: &str = "off=0 on=1";
const BOND_MODES: &str =
    "balance-rr=0 active-backup=1 balance-xor=2 broadcast=3 802.3ad=4 balance-tlb=5 balance-alb=6";

pub(super) async fn run(verb: Verb, words: &mut Words<'_>, handle: &Handle) -> Result<(), IpError> {
    let mut message = LinkMessage::default();
    let mut device = None;
    let mut namespace = None;
    while let Some(word) = words.take() {
        let attribute = match word {
            "up" | "down" | "promisc" | "multicast" | "allmulticast" | "arp" => {
                let (flag, is_set) = flag(word, words)?;
                message.header.flags.set(flag, is_set);
                message.header.change_mask.insert(flag);
                continue;
            }
            "dev" => {
                device = Some(words.read(word, Some)?);
                continue;
            }
            "name" => LinkAttribute::IfName(words.value(word)?),
            "alias" => LinkAttribute::IfAlias(words.value(word)?),
            "mtu" => LinkAttribute::Mtu(words.value(word)?),
            "txqueuelen" | "txqlen" | "qlen" => LinkAttribute::TxQueueLen(words.value(word)?),
            "address" | "addr" => LinkAttribute::Address(words.read(word, hardware_address)?),
            "link" => LinkAttribute::Link(words.device(word)?),
            "master" => LinkAttribute::Controller(words.device(word)?),
            "nomaster" => LinkAttribute::Controller(0),
            "netns" => {
                let name = words.read(word, Some)?;
                let path = match name.parse::<u32>() {
                    Ok(pid) => format!("/proc/{pid}/ns/net").into(),
                    Err(_) => std::path::Path::new("/run/netns").join(name),
                };
                let file = File::open(path).map_err(|_| invalid(word, name))?;
                LinkAttribute::NetNsFd(namespace.insert(file).as_raw_fd())
            }
            "type" => LinkAttribute::LinkInfo(kind(words)?),
            name if device.is_none() => {
                device = Some(name);
                continue;
            }
            other => return Err(unsupported(other)),
        };
        message.attributes.push(attribute);
    }
    let result = if verb == Verb::Add {
        message.attributes.extend(device.map(|name| LinkAttribute::IfName(name.into())));
        if !message.attributes.iter().any(|it| matches!(it, LinkAttribute::LinkInfo(_))) {
            return Err(missing("\"type\""));
        }
        handle.link().add(message).execute().await
    } else {
        message.header.index = words.index(device.ok_or_else(|| missing("\"dev\""))?)?;
        match verb {
            Verb::Delete => handle.link().del_ifindex(message.header.index).execute().await,
            _ => handle.link().change(message).execute().await,
        }
    };
    result.map_err(IpError::Kernel)
}

fn flag(word: &str, words: &mut Words<'_>) -> Result<(LinkFlags, bool), IpError> {
    let flag = match word {
        "up" | "down" => return Ok((LinkFlags::Up, word == "up")),
        "promisc" => LinkFlags::Promisc,
        "multicast" => LinkFlags::Multicast,
        "allmulticast" => LinkFlags::AllMulti,
        _ => LinkFlags::NoArp,
    };
    Ok((flag, (words.number::<u8>(word, SWITCH)? != 0) != (flag == LinkFlags::NoArp)))
}

fn hardware_address(word: &str) -> Option<Vec<u8>> {
    word.split(':').map(|byte| u8::from_str_radix(byte, 16).ok()).collect()
}

/// Parses `type KIND` and the arguments after it.
fn kind(words: &mut Words<'_>) -> Result<Vec<LinkInfo>, IpError> {
    let kind = words.read("type", Some)?;
    let mut options = Vec::new();
    let mut peer = None;
    while let Some(word) = words.take() {
        // With the numbers of `if_link.h`.
        let (number, bytes): (u16, Vec<u8>) = match (kind, word) {
            ("veth", "peer") => {
                let name = words.read(word, Some)?;
                peer = Some(if name == "name" { words.read(name, Some)? } else { name });
                continue;
            }
            ("vlan", "id") => (1, words.value::<u16>(word)?.to_ne_bytes().into()),
            ("bond", "mode") => (1, vec![words.number(word, BOND_MODES)?]),
            ("bond", "miimon") => (3, words.value::<u32>(word)?.to_ne_bytes().into()),
            ("bridge", "forward_delay") => (1, words.value::<u32>(word)?.to_ne_bytes().into()),
            ("bridge", "stp_state") => (5, words.value::<u32>(word)?.to_ne_bytes().into()),
            ("macvlan", "mode") => {
                (1, words.number::<u32>(word, "private=1 vepa=2 bridge=4 passthru=8")?.to_ne_bytes().into())
            }
            _ => return Err(unsupported(word)),
        };
        options.push(DefaultNla::new(number, bytes));
    }
    let options = options.into_iter();
    let data = match kind {
        "vlan" => Some(InfoData::Vlan(options.map(InfoVlan::Other).collect())),
        "bond" => Some(InfoData::Bond(options.map(InfoBond::Other).collect())),
        "bridge" => Some(InfoData::Bridge(options.map(InfoBridge::Other).collect())),
        "macvlan" => Some(InfoData::MacVlan(options.map(InfoMacVlan::Other).collect())),
        _ => peer.map(|name| {
            let mut message = LinkMessage::default();
            message.attributes.push(LinkAttribute::IfName(name.into()));
            InfoData::Veth(vec![InfoVeth::Peer(message)])
        }),
    };
    Ok([LinkInfo::Kind(InfoKind::from(kind))].into_iter().chain(data.map(LinkInfo::Data)).collect())
}
