//! `ip -s`: the counters of a link.

use rtnetlink::packet_route::link::Stats64;
use serde_json::{Value, json};

/// Formats the counters as four lines, each preceded by the line separator `end`.
pub(crate) fn lines(of: &Stats64, end: &str) -> String {
    let received =
        [of.rx_bytes, of.rx_packets, of.rx_errors, of.rx_dropped, of.rx_missed_errors, of.multicast];
    let sent = [of.tx_bytes, of.tx_packets, of.tx_errors, of.tx_dropped, of.tx_carrier_errors, of.collisions];
    let width = |at: usize| received[at].max(sent[at]).to_string().len().max([10, 7, 6, 7, 7, 7][at]);
    let row = |cells: [String; 6]| {
        cells
            .iter()
            .enumerate()
            .map(|(at, cell)| format!("{cell:>0$} ", width(at)))
            .collect::<Vec<_>>()
            .concat()
    };
    let table = |name: &str, [fifth, sixth]: [&str; 2], counters: [u64; 6]| {
        let headings = row(["bytes", "packets", "errors", "dropped", fifth, sixth].map(String::from));
        format!(
            "{end}    {name}{}{:10}{end}    {}",
            &headings[name.len()..],
            "",
            row(counters.map(|it| it.to_string()))
        )
    };
    table("RX:", ["missed", "mcast"], received) + &table("TX:", ["carrier", "collsns"], sent)
}

pub(crate) fn json(of: &Stats64) -> Value {
    json!({
        "rx": {
            "bytes": of.rx_bytes, "packets": of.rx_packets, "errors": of.rx_errors, "dropped": of.rx_dropped,
            "over_errors": of.rx_over_errors, "multicast": of.multicast,
        },
        "tx": {
            "bytes": of.tx_bytes, "packets": of.tx_packets, "errors": of.tx_errors, "dropped": of.tx_dropped,
            "carrier_errors": of.tx_carrier_errors, "collisions": of.collisions,
        },
    })
}
