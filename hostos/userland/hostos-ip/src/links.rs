//! `ip link`: the interfaces.

use futures_util::TryStreamExt as _;
use rtnetlink::Handle;
use rtnetlink::packet_route::link::{
    InfoKind, LinkAttribute, LinkFlags, LinkInfo, LinkLayerType, LinkMessage, Prop, Stats64,
};
use serde::Serialize;

use crate::IpError;
use crate::call::{Call, Form};
use crate::{display, statistics};

/// The attributes of an interface that `ip` shows.
#[derive(Clone, Debug)]
pub(crate) struct Link {
    pub(crate) index: u32,
    pub(crate) name: String,
    pub(crate) flags: LinkFlags,
    pub(crate) layer: LinkLayerType,
    pub(crate) mtu: u32,
    queue: String,
    state: &'static str,
    queue_length: Option<u32>,
    pub(crate) hardware: Vec<u8>,
    broadcast: Vec<u8>,
    /// The index of the bridge or bond that this link belongs to.
    pub(crate) controller: Option<u32>,
    /// The index of the link's peer or underlying link.
    peer: Option<u32>,
    /// The peer's network namespace, if it differs from this link's.
    peer_namespace: Option<i32>,
    pub(crate) kind: Option<String>,
    /// The link's counters, if they were requested.
    statistics: Option<Stats64>,
    /// Whether the link is left out of the output. A command with `master NAME` hides every link that is not a port of
    /// `NAME`.
    pub(crate) is_hidden: bool,
    alternative_names: Vec<String>,
}

#[derive(Serialize)]
pub(crate) struct LinkJson {
    #[serde(skip_serializing_if = "Option::is_none")]
    ifindex: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    link_index: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    link: Option<String>,
    ifname: String,
    flags: Vec<&'static str>,
    mtu: u32,
    qdisc: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    master: Option<String>,
    operstate: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    linkmode: Option<&'static str>,
    group: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    txqlen: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    link_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    broadcast: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    link_netnsid: Option<i32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    altnames: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stats64: Option<serde_json::Value>,
}

#[derive(Serialize)]
struct BriefJson {
    ifname: String,
    operstate: &'static str,
    address: String,
    flags: Vec<&'static str>,
}

/// Every interface, in the kernel's order.
pub(crate) async fn list(handle: &Handle, with_statistics: bool) -> Result<Vec<Link>, IpError> {
    let messages: Vec<_> = handle.link().dump().execute().try_collect().await.map_err(IpError::Kernel)?;
    let mut links: Vec<Link> = messages.into_iter().map(|message| read(message, with_statistics)).collect();
    links.sort_by_key(|link| link.index);
    Ok(links)
}

fn read(message: LinkMessage, with_statistics: bool) -> Link {
    let mut link = Link {
        index: message.header.index,
        name: String::new(),
        flags: message.header.flags,
        layer: message.header.link_layer_type,
        mtu: 0,
        queue: String::new(),
        state: "UNKNOWN",
        queue_length: None,
        hardware: Vec::new(),
        broadcast: Vec::new(),
        controller: None,
        peer: None,
        peer_namespace: None,
        kind: None,
        statistics: None,
        is_hidden: false,
        alternative_names: Vec::new(),
    };
    for attribute in message.attributes {
        match attribute {
            LinkAttribute::IfName(name) => link.name = name,
            LinkAttribute::Stats64(counters) if with_statistics => link.statistics = Some(counters),
            LinkAttribute::Mtu(mtu) => link.mtu = mtu,
            LinkAttribute::Qdisc(queue) => link.queue = queue,
            LinkAttribute::OperState(state) => link.state = display::state(state),
            LinkAttribute::TxQueueLen(length) => {
                link.queue_length = Some(length).filter(|length| *length > 0)
            }
            LinkAttribute::Address(bytes) => link.hardware = bytes,
            LinkAttribute::Broadcast(bytes) => link.broadcast = bytes,
            LinkAttribute::Controller(index) => link.controller = Some(index),
            LinkAttribute::Link(index) => link.peer = Some(index),
            LinkAttribute::LinkNetNsId(id) => link.peer_namespace = Some(id),
            LinkAttribute::PropList(properties) => {
                link.alternative_names.extend(properties.into_iter().filter_map(|property| match property {
                    Prop::AltIfName(name) => Some(name),
                    _ => None,
                }));
            }
            LinkAttribute::LinkInfo(infos) => {
                link.kind = infos.iter().find_map(|info| match info {
                    LinkInfo::Kind(InfoKind::Other(name)) => Some(name.clone()),
                    LinkInfo::Kind(kind) => Some(kind.to_string()),
                    _ => None,
                });
            }
            _ => {}
        }
    }
    link
}

/// Finds a link by its name or an alternative name.
pub(crate) fn find<'a>(links: &'a [Link], name: &str) -> Result<&'a Link, IpError> {
    let is_named = |link: &&Link| link.name == name || link.alternative_names.iter().any(|it| it == name);
    links.iter().find(is_named).ok_or_else(|| IpError::NoDevice(name.to_owned()))
}

/// Returns the name of the link with this index.
pub(crate) fn name_of(links: &[Link], index: u32) -> String {
    let link = links.iter().find(|link| link.index == index);
    link.map_or_else(|| format!("if{index}"), |link| link.name.clone())
}

impl Link {
    /// Returns whether the link matches the command's filters.
    pub(crate) fn is_wanted(&self, call: &Call) -> bool {
        call.dev.as_ref().is_none_or(|name| *name == self.name)
            && !self.is_hidden
            && (!call.up || self.flags.contains(LinkFlags::Up))
            && call.kind.as_ref().is_none_or(|kind| self.kind.as_ref() == Some(kind))
    }

    /// Returns the displayed name: `eth0`, or `eth0@if5` for one end of a pair.
    fn full_name(&self, links: &[Link]) -> String {
        match self.peer {
            // A link has no peer if the peer's index is absent, or is the link's own index in the same namespace.
            None => self.name.clone(),
            Some(0) => format!("{}@NONE", self.name),
            Some(index) if self.peer_namespace.is_some() => format!("{}@if{index}", self.name),
            Some(index) if index == self.index => self.name.clone(),
            Some(index) => format!("{}@{}", self.name, name_of(links, index)),
        }
    }

    /// Formats the link's first line, without a line ending.
    pub(crate) fn headline(&self, links: &[Link], with_mode: bool) -> String {
        let mut text = format!(
            "{}: {}: <{}> mtu {} qdisc {} ",
            self.index,
            self.full_name(links),
            display::flags(self.flags).join(","),
            self.mtu,
            self.queue
        );
        if let Some(index) = self.controller {
            text.push_str(&format!("master {} ", name_of(links, index)));
        }
        text.push_str(&format!("state {} ", self.state));
        if with_mode {
            text.push_str("mode DEFAULT ");
        }
        text.push_str("group default ");
        if let Some(length) = self.queue_length {
            text.push_str(&format!("qlen {length}"));
        }
        text
    }

    /// Formats the line with the link's hardware address.
    pub(crate) fn hardware_line(&self) -> String {
        let mut text = format!("    link/{} ", display::layer(self.layer));
        if !self.hardware.is_empty() {
            text.push_str(&display::hardware(&self.hardware, self.layer));
        }
        if !self.broadcast.is_empty() {
            let word = if self.flags.contains(LinkFlags::PointToPoint) { "peer" } else { "brd" };
            text.push_str(&format!(" {word} {}", display::hardware(&self.broadcast, self.layer)));
        }
        if let Some(id) = self.peer_namespace {
            text.push_str(&format!(" link-netnsid {id}"));
        }
        text
    }

    /// Formats a line for each of the link's alternative names. Each line is preceded by the line separator `end`.
    pub(crate) fn name_lines(&self, end: &str) -> String {
        self.alternative_names
            .iter()
            .fold(String::new(), |text, name| format!("{text}{end}    altname {name}"))
    }

    pub(crate) fn statistics_lines(&self, end: &str) -> String {
        self.statistics.as_ref().map(|counters| statistics::lines(counters, end)).unwrap_or_default()
    }

    pub(crate) fn brief(&self, links: &[Link]) -> String {
        format!("{:<16} {:<14} ", self.full_name(links), self.state)
    }

    pub(crate) fn state(&self) -> &'static str {
        self.state
    }

    pub(crate) fn json(&self, links: &[Link], with_mode: bool, with_hardware: bool) -> LinkJson {
        let other = self.peer.filter(|index| *index != self.index || self.peer_namespace.is_some());
        LinkJson {
            ifindex: Some(self.index),
            link_index: if self.peer_namespace.is_some() { other } else { None },
            link: if self.peer_namespace.is_none() { other.map(|index| name_of(links, index)) } else { None },
            ifname: self.name.clone(),
            flags: display::flags(self.flags),
            mtu: self.mtu,
            qdisc: self.queue.clone(),
            master: self.controller.map(|index| name_of(links, index)),
            operstate: self.state,
            linkmode: with_mode.then_some("DEFAULT"),
            group: "default",
            txqlen: self.queue_length,
            link_type: with_hardware.then(|| display::layer(self.layer)),
            address: (with_hardware && !self.hardware.is_empty())
                .then(|| display::hardware(&self.hardware, self.layer)),
            broadcast: (with_hardware && !self.broadcast.is_empty())
                .then(|| display::hardware(&self.broadcast, self.layer)),
            link_netnsid: if with_hardware { self.peer_namespace } else { None },
            stats64: self.statistics.as_ref().map(statistics::json),
            altnames: self.alternative_names.clone(),
        }
    }
}

pub(crate) fn show(call: &Call, links: &[Link]) -> String {
    let wanted: Vec<&Link> = links.iter().filter(|link| link.is_wanted(call)).collect();
    match call.form {
        Form::Json => {
            display::json(&wanted.iter().map(|link| link.json(links, true, true)).collect::<Vec<_>>())
        }
        Form::BriefJson => {
            let brief = wanted.iter().map(|link| BriefJson {
                ifname: link.name.clone(),
                operstate: link.state,
                address: display::hardware(&link.hardware, link.layer),
                flags: display::flags(link.flags),
            });
            display::json(&brief.collect::<Vec<_>>())
        }
        Form::Brief => wanted
            .iter()
            .map(|link| {
                let hardware = display::hardware(&link.hardware, link.layer);
                let flags = display::flags(link.flags).join(",");
                format!("{}{hardware} <{flags}> \n", link.brief(links))
            })
            .collect(),
        Form::Text | Form::OneLine => {
            let end = if call.form == Form::OneLine { "\\" } else { "\n" };
            wanted
                .iter()
                .map(|link| {
                    format!(
                        "{}{end}{}{}{}\n",
                        link.headline(links, true),
                        link.hardware_line(),
                        link.statistics_lines(end),
                        link.name_lines(end)
                    )
                })
                .collect()
        }
    }
}
