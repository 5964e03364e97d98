//! Parses the matches that `-m` selects, and their options.

use crate::rule::Draft;
use crate::values::{self, ICMP, ICMP6, SCTP, TCP, UDP, named};
use crate::{Field, Step};

/// The matches whose options are independent of each other.
const SIMPLE: &str =
    "addrtype comment conntrack hl icmp icmp6 icmpv6 iprange multiport pkttype sctp state tcp udp";

pub(crate) const STATE: Field = Field::Connection(0);
const DIRECTION: Field = Field::Connection(1);
const STATUS: Field = Field::Connection(2);
const ORIGINAL_SOURCE: Field = Field::Original(8);
const ORIGINAL_DESTINATION: Field = Field::Original(9);
const ORIGINAL_PORT: Field = Field::Original(12);
const PACKET_TYPE: Field = Field::Meta(19);
pub(crate) const TCP_FLAGS: Field = Field::Transport(13);
const HOP_LIMIT: Field = Field::Network(7);

impl Draft<'_> {
    /// Parses the current option if it belongs to a match. Returns false otherwise.
    pub(crate) fn match_option(&mut self) -> Result<bool, String> {
        let option = self.option;
        let ipv6 = self.context.ipv6;
        let step = match option {
            "-m" | "--match" => match self.word()? {
                "limit" => Step::Limit { rate: 3, seconds: 3600, burst: 5 },
                "recent" => {
                    let name = "DEFAULT".into();
                    Step::Recent {
                        name,
                        flags: 0,
                        seconds: 0,
                        hits: 0,
                        by_destination: false,
                        negated: false,
                    }
                }
                name if SIMPLE.split(' ').any(|it| it == name) => return Ok(true),
                name => return Err(format!("the match `{name}` is not supported")),
            },
            "--comment" => return self.word().map(|_| true),
            "--sport" | "--source-port" | "--sports" | "--source-ports" => return self.ports(0),
            "--dport" | "--destination-port" | "--dports" | "--destination-ports" => return self.ports(2),
            "--syn" => {
                self.require_protocol(&[TCP], "tcp")?;
                Step::masked(TCP_FLAGS, &[0x17], &[0x02], self.negated())
            }
            "--tcp-flags" => {
                self.require_protocol(&[TCP], "tcp")?;
                let mask = self.value(values::tcp_flags)?;
                let set = self.value(values::tcp_flags)?;
                Step::masked(TCP_FLAGS, &[mask], &[set], self.negated())
            }
            "--icmp-type" | "--icmpv6-type" => {
                let (number, name) =
                    if option == "--icmp-type" { (ICMP, "icmp") } else { (ICMP6, "ipv6-icmp") };
                self.require_protocol(&[number], name)?;
                match self.value(|text| values::icmp_type(text, number == ICMP6))?.as_slice() {
                    [255] if number == ICMP => return Ok(true),
                    bytes => Step::equals(Field::Transport(0), bytes, self.negated()),
                }
            }
            "--state" | "--ctstate" => return self.states(),
            "--ctdir" => Step::equals(
                DIRECTION,
                &[self.value(|it| named(it, &[("ORIGINAL", 0), ("REPLY", 1)]))?],
                false,
            ),
            "--ctorigdstport" => {
                let (low, high) = self.value(values::port_range)?;
                Step::between(ORIGINAL_PORT, &low.to_be_bytes(), &high.to_be_bytes(), self.negated())
            }
            "--ctorigsrc" | "--ctorigdst" => {
                let field = if option == "--ctorigsrc" { ORIGINAL_SOURCE } else { ORIGINAL_DESTINATION };
                let (address, mask) = self.value(|text| values::subnet(text, ipv6))?;
                Step::masked(field, &mask, &address, self.negated())
            }
            "--src-range" | "--dst-range" => {
                let (low, high) = self.value(|text| values::address_range(text, ipv6))?;
                Step::between(self.address_field(option == "--src-range"), &low, &high, self.negated())
            }
            "--src-type" | "--dst-type" => {
                let types =
                    [("UNICAST", 1u32), ("LOCAL", 2), ("BROADCAST", 3), ("ANYCAST", 4), ("MULTICAST", 5)];
                let number = self.value(|text| named(text, &types))?;
                let field = Field::AddressType { source: option == "--src-type" };
                Step::equals(field, &number.to_ne_bytes(), self.negated())
            }
            "--pkt-type" => {
                let number =
                    self.value(|it| named(it, &[("unicast", 0), ("broadcast", 1), ("multicast", 2)]))?;
                Step::equals(PACKET_TYPE, &[number], self.negated())
            }
            "--hl-eq" if ipv6 => Step::equals(HOP_LIMIT, &[self.value(values::number)?], self.negated()),
            _ => return self.stateful_option(),
        };
        self.matches.push(vec![step]);
        Ok(true)
    }

    /// Parses a condition on ports. A list of ports is expressed by excluding each gap between the listed ports, so
    /// that it needs neither an nftables set nor several rules.
    fn ports(&mut self, offset: u32) -> Result<bool, String> {
        self.require_protocol(&[TCP, UDP, SCTP], "tcp` or `-p udp")?;
        let mut ranges: Vec<_> = self.value(|list| list.split(',').map(values::port_range).collect())?;
        if ranges.len() > 15 {
            return Err("a list has at most 15 ports".into());
        }
        let negated = self.negated();
        let is_gaps = ranges.len() > 1 && !negated;
        if is_gaps {
            ranges = values::gaps(ranges);
        }
        for (low, high) in ranges {
            let low = low.to_be_bytes();
            let high = high.to_be_bytes();
            self.matches.push(vec![Step::between(Field::Transport(offset), &low, &high, negated || is_gaps)]);
        }
        Ok(true)
    }

    fn states(&mut self) -> Result<bool, String> {
        let states = [("INVALID", 1u32), ("ESTABLISHED", 2), ("RELATED", 4), ("NEW", 8), ("UNTRACKED", 64)];
        let (state, status) = self.value(|list| {
            list.split(',').try_fold((0, 0), |(state, status), name| match named(name, &states) {
                Some(bit) => Some((state | bit, status)),
                None => Some((state, status | named(name, &[("SNAT", 16u32), ("DNAT", 32)])?)),
            })
        })?;
        let negated = self.negated();
        let given = [(STATE, state), (STATUS, status)].into_iter().filter(|(_, bits)| *bits != 0);
        let steps =
            given.map(|(field, bits)| Step::masked(field, &u32::to_ne_bytes(bits), &[0; 4], !negated));
        if negated {
            self.matches.extend(steps.map(|step| vec![step]));
        } else {
            self.matches.push(steps.collect());
        }
        Ok(true)
    }

    /// Parses an option of the `limit` or `recent` match, and applies the option to the rule's last step of that kind.
    fn stateful_option(&mut self) -> Result<bool, String> {
        let option = self.option;
        let ipv6 = self.context.ipv6;
        let is_meant = |steps: &Vec<Step>| match steps[0] {
            Step::Limit { .. } => option.starts_with("--limit"),
            Step::Recent { .. } => !option.starts_with("--limit"),
            _ => false,
        };
        let Some(index) = self.matches.iter().rposition(is_meant) else { return Ok(false) };
        let mut step = self.matches[index][0].clone();
        match (option, &mut step) {
            ("--limit", Step::Limit { rate, seconds, .. }) => (*rate, *seconds) = self.value(values::rate)?,
            ("--limit-burst", Step::Limit { burst, .. }) => {
                *burst =
                    self.value(|text| values::number::<u32>(text).filter(|it| (1..=10_000).contains(it)))?;
            }
            ("--rcheck" | "--set" | "--update" | "--remove", Step::Recent { flags, negated, .. }) => {
                let commands = [("--rcheck", 1u8), ("--set", 2), ("--update", 4), ("--remove", 8)];
                *flags |= named(option, &commands).unwrap_or_default();
                *negated = self.negated();
            }
            ("--rttl", Step::Recent { flags, .. }) => *flags |= 16,
            ("--reap", Step::Recent { flags, .. }) => *flags |= 32,
            ("--seconds", Step::Recent { seconds, .. }) => *seconds = self.value(values::number)?,
            ("--hitcount", Step::Recent { hits, .. }) => *hits = self.value(values::number::<u8>)?.into(),
            ("--rsource" | "--rdest", Step::Recent { by_destination, .. }) => {
                *by_destination = option == "--rdest"
            }
            ("--name", Step::Recent { name, .. }) => {
                *name =
                    self.value(|it| ((1..200).contains(&it.len()) && !it.contains('/')).then(|| it.into()))?;
            }
            // Only the default mask is accepted. It is needed because `iptables-save` prints it.
            ("--mask", Step::Recent { .. }) => {
                self.value(|text| {
                    values::octets(text, ipv6).filter(|mask| mask.iter().all(|it| *it == 255))
                })?;
            }
            _ => return Ok(false),
        }
        self.matches[index][0] = step;
        Ok(true)
    }

    /// Rejects the uses of `recent` that the kernel would refuse.
    pub(crate) fn check_matches(&self) -> Result<(), String> {
        for step in self.matches.iter().flatten() {
            let Step::Recent { flags, seconds, hits, .. } = *step else { continue };
            if (flags & 15).count_ones() != 1 {
                return Err("`-m recent` needs one of --set, --rcheck, --update and --remove".into());
            }
            if flags & 10 != 0 && (seconds, hits, flags & 48) != (0, 0, 0) {
                return Err("--seconds, --hitcount, --rttl and --reap need --rcheck or --update".into());
            }
        }
        Ok(())
    }
}
