//! The limits of bandwidth that a pod's annotations request, and the token buckets that enforce them on the bridge.
//!
//! A queue shapes only what an interface sends. The host's end of the veth pair therefore limits what the pod receives,
//! and the pod's own end limits what it sends.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::PodError;
use crate::dual_stack::netlink::{CREATE, Message, REPLACE, Socket};
use crate::dual_stack::{NetError, Netns, route};

const INGRESS: &str = "kubernetes.io/ingress-bandwidth";
const EGRESS: &str = "kubernetes.io/egress-bandwidth";
/// The rates that Kubernetes accepts, in bits per second.
const RATES: std::ops::RangeInclusive<f64> = 1e3..=1e15;

/// A pod's limits, in bits per second.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bandwidth {
    ingress: Option<u64>,
    egress: Option<u64>,
}

impl Bandwidth {
    pub(super) fn of(annotations: &BTreeMap<String, String>) -> Result<Self, PodError> {
        let rate = |annotation| {
            let parse = |text: &String| {
                parse_rate(text).ok_or_else(|| PodError::Bandwidth { annotation, value: text.clone() })
            };
            annotations.get(annotation).map(parse).transpose()
        };
        Ok(Self { ingress: rate(INGRESS)?, egress: rate(EGRESS)? })
    }

    /// Returns the value of CNI's capability `bandwidth`, or null for a pod without limits.
    pub(super) fn capability(self) -> Value {
        let mut value = Value::Null;
        for (direction, rate) in [("ingress", self.ingress), ("egress", self.egress)] {
            if let Some(rate) = rate {
                value[format!("{direction}Rate")] = json!(rate);
                value[format!("{direction}Burst")] = json!(u64::from(burst_bytes(rate)) * 8);
            }
        }
        value
    }

    /// Limits the veth pair whose end on the host is `host_interface`.
    pub(super) fn enforce(self, namespace: &Netns, host_interface: &str) -> Result<(), NetError> {
        if let Some(rate) = self.ingress {
            limit(&mut route::open()?, host_interface, rate)?;
        }
        self.egress.map_or(Ok(()), |rate| limit(&mut namespace.lock(), "eth0", rate))
    }
}

/// Parses a quantity of Kubernetes, such as `10M`, `1.5Gi` or `1e6`.
fn parse_rate(text: &str) -> Option<u64> {
    let number = text.trim_end_matches(|it: char| it.is_ascii_alphabetic());
    let power =
        |units: [&str; 5]| (1..).zip(units).find(|(_, unit)| *unit == &text[number.len()..]).map(|it| it.0);
    let factor = match (power(["k", "M", "G", "T", "P"]), power(["Ki", "Mi", "Gi", "Ti", "Pi"])) {
        (Some(power), _) => 1000_f64.powi(power),
        (_, Some(power)) => 1024_f64.powi(power),
        _ if number == text => 1.0,
        _ => return None,
    };
    let rate = number.parse::<f64>().ok()? * factor;
    RATES.contains(&rate).then_some(rate as u64)
}

/// Returns the size of the bucket: the traffic of a tenth of a second, but at least a jumbo frame.
fn burst_bytes(rate: u64) -> u32 {
    (rate / 8 / 10).clamp(16 << 10, 64 << 20) as u32
}

/// Makes a token bucket filter the root queue of an interface.
fn limit(socket: &mut Socket, interface: &str, rate: u64) -> Result<(), NetError> {
    const TC_H_ROOT: u32 = u32::MAX;
    const TC_LINKLAYER_ETHERNET: u8 = 1;
    const TCA_TBF_PARMS: u16 = 1;
    const TCA_TBF_RATE64: u16 = 4;
    const TCA_TBF_BURST: u16 = 6;
    /// Room in the queue for two of the largest packets that TCP hands to an interface.
    const BACKLOG: u32 = 128 << 10;

    let index = route::index_of(socket, interface)?.ok_or_else(|| NetError::NoInterface(interface.into()))?;
    // `struct tcmsg`
    let mut header = [0; 20];
    header[4..8].copy_from_slice(&index.to_ne_bytes());
    header[12..16].copy_from_slice(&TC_H_ROOT.to_ne_bytes());
    // `struct tc_tbf_qopt`
    let bytes_per_second = rate / 8;
    let burst = burst_bytes(rate);
    let mut parameters = [0; 36];
    parameters[1] = TC_LINKLAYER_ETHERNET;
    parameters[8..12].copy_from_slice(&u32::try_from(bytes_per_second).unwrap_or(u32::MAX).to_ne_bytes());
    parameters[24..28].copy_from_slice(&(burst + BACKLOG).to_ne_bytes());

    let purpose = format!("limit the bandwidth of {interface}");
    let mut message = Message::new(libc::RTM_NEWQDISC, CREATE | REPLACE, &header, purpose);
    message.text(libc::TCA_KIND, "tbf").nest(libc::TCA_OPTIONS, |options| {
        options.attribute(TCA_TBF_PARMS, &parameters);
        options.attribute(TCA_TBF_RATE64, &bytes_per_second.to_ne_bytes());
        options.attribute(TCA_TBF_BURST, &burst.to_ne_bytes());
    });
    Ok(socket.batch(&mut [message])?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_quantities_within_kubernetes_bounds() {
        for (text, rate) in
            [("1M", 1_000_000), ("1.5Ki", 1536), ("2e6", 2_000_000), ("1000", 1000), ("1P", 10_u64.pow(15))]
        {
            assert_eq!(parse_rate(text), Some(rate), "{text}");
        }
        for text in ["", "M", "999", "2P", "-1M", "10Mbit", "10K", "5000m", "inf", "NaN", "1 M"] {
            assert_eq!(parse_rate(text), None, "{text}");
        }
    }
}
