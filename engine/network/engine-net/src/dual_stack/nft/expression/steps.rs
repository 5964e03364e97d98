//! Encodes the steps of host firewall rules as nftables expressions.

use iptables_rules::{Field, Step};

use super::{
    FIRST, NETWORK_HEADER, TRANSPORT_HEADER, VALUE, compare, constant, expression, keep_bits, load, meta,
    verdict,
};
use crate::dual_stack::netlink::Message;
use crate::dual_stack::nft::rules::Family;
use crate::dual_stack::route::bytes;

const SECOND: u32 = 2;

/// Appends a rule's expressions. As in iptables, a counter precedes the rule's action.
pub(in crate::dual_stack::nft) fn encode(steps: &[Step], family: Family, list: &mut Message) {
    let is_condition =
        |step: &&Step| matches!(step, Step::Test { .. } | Step::Limit { .. } | Step::Recent { .. });
    let (conditions, actions) = steps.split_at(steps.iter().take_while(is_condition).count());
    conditions.iter().for_each(|step| encode_step(step, family, list));
    expression(list, "counter", |_| {});
    actions.iter().for_each(|step| encode_step(step, family, list));
}

fn encode_step(step: &Step, family: Family, list: &mut Message) {
    match step {
        Step::Test { field, mask, low, high, negated } => {
            load_field(list, *field, low.len() as u32);
            if let Some(mask) = mask.as_ref().filter(|mask| mask.iter().any(|byte| *byte != 255)) {
                keep_bits(list, mask);
            }
            if low == high {
                return compare(list, low, !negated);
            }
            expression(list, "range", |data| {
                data.big(1, FIRST).big(2, u32::from(*negated));
                for (kind, value) in [(3, low), (4, high)] {
                    data.nest(kind, |inner| {
                        inner.attribute(VALUE, value);
                    });
                }
            });
        }
        Step::Limit { rate, seconds, burst } => expression(list, "limit", |data| {
            data.attribute(1, &u64::from(*rate).to_be_bytes())
                .attribute(2, &u64::from(*seconds).to_be_bytes());
            data.big(3, *burst);
        }),
        // nftables has no equivalent, so this is iptables' own match: revision 0 of `struct xt_recent_mtinfo`.
        Step::Recent { name, flags, seconds, hits, by_destination, negated } => {
            let mut info = [seconds.to_ne_bytes(), hits.to_ne_bytes()].concat();
            info.extend([*flags, u8::from(*negated)].into_iter().chain(name.bytes()));
            info.resize(216, 0);
            info[210] = u8::from(*by_destination);
            expression(list, "match", |data| {
                data.text(1, "recent").big(2, 0).attribute(3, &info);
            });
        }
        Step::Log { prefix, level } => expression(list, "log", |data| {
            data.text(2, prefix).big(5, *level);
        }),
        Step::Reject(code) => expression(list, "reject", |data| {
            data.big(1, u32::from(code.is_none())).attribute(2, &[code.unwrap_or(0)]);
        }),
        Step::Nat { source, address, port } => {
            constant(list, FIRST, &bytes(*address));
            if let Some(port) = port {
                constant(list, SECOND, &port.to_be_bytes());
            }
            expression(list, "nat", |data| {
                data.big(1, u32::from(!source)).big(2, u32::from(family.number())).big(3, FIRST);
                if port.is_some() {
                    data.big(5, SECOND);
                }
            });
        }
        Step::Redirect(port) => {
            constant(list, FIRST, &port.to_be_bytes());
            expression(list, "redir", |data| {
                data.big(1, FIRST);
            });
        }
        Step::Masquerade => expression(list, "masq", |_| {}),
        Step::NoTrack => expression(list, "notrack", |_| {}),
        Step::Accept => verdict(list, 1, None),
        Step::Drop => verdict(list, 0, None),
        Step::Jump(chain) => verdict(list, -3, Some(chain)),
        Step::Goto(chain) => verdict(list, -4, Some(chain)),
        Step::Return => verdict(list, -5, None),
        other => unreachable!("{other:?} has no encoding"),
    }
}

fn load_field(list: &mut Message, field: Field, length: u32) {
    match field {
        Field::Meta(key) => meta(list, key, FIRST),
        Field::Network(offset) => load(list, FIRST, NETWORK_HEADER, offset, length),
        Field::Transport(offset) => load(list, FIRST, TRANSPORT_HEADER, offset, length),
        Field::Connection(key) => expression(list, "ct", |data| {
            data.big(1, FIRST).big(2, key);
        }),
        Field::Original(key) => expression(list, "ct", |data| {
            data.big(1, FIRST).big(2, key).attribute(3, &[0]);
        }),
        Field::AddressType { source } => expression(list, "fib", |data| {
            data.big(1, FIRST).big(2, 3).big(3, if source { 1 } else { 2 });
        }),
        other => unreachable!("{other:?} has no encoding"),
    }
}
