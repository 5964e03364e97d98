//! `rmachine port`: adds and removes port forwards into a running machine. They listen on loopback by default. The
//! machine's companion opens the ports that containers publish; see `ports`.

use std::net::{IpAddr, Ipv4Addr};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::{Machine, READY_LIMIT, known, locked, name_or_default};
use machine_control::progress::Printer;
use machine_core::driver::{Forward, Protocol};
use machine_core::published::MachinePort;
use machine_workstation::ports::{ContainerPort, OWN, Request, call_companion, here};
use serde_json::{Value, json};

use crate::commands::format::{Format, Style};
use crate::table::align;

/// Arguments of `port`.
#[derive(Debug, Args)]
pub(crate) struct Port {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Forward a port of this workstation to a machine
    Add(Change),
    /// List the ports of a machine
    Ls(List),
    /// Stop forwarding a port
    Rm(Change),
}

#[derive(Debug, Args)]
struct Change {
    /// Name of the machine
    name: String,
    /// Port mappings, as [[ADDRESS:]PORT-HERE:]PORT-THERE[/udp].
    /// PORT-HERE is on this workstation and PORT-THERE is on the machine. PORT-HERE
    /// defaults to PORT-THERE if that port is free
    #[arg(value_name = "PORT", required = true)]
    ports: Vec<String>,
}

#[derive(Debug, Args)]
struct List {
    /// Name of the machine [default: default]
    name: Option<String>,
    #[command(flatten)]
    format: Format,
}

pub(crate) fn run(context: &Context, args: &Port) -> Result<ExitCode, Failure> {
    match &args.action {
        Action::Add(change) => add(context, change)?,
        Action::Ls(list) => ls(context, list)?,
        Action::Rm(change) => rm(context, change)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn add(context: &Context, change: &Change) -> Result<(), Failure> {
    if let [name] = &change.ports[..]
        && parse(name).is_err()
        && parse(&change.name).is_ok()
        && known(name).is_ok_and(|name| context.store.exists(&name))
    {
        return Err(Failure::new("the machine comes before the port")
            .hint(format!("`rmachine port add {name} {}`", change.name)));
    }
    // Parse all ports first, so that no port is opened if one of them is mistyped.
    let wanted = change.ports.iter().map(|text| parse(text)).collect::<Result<Vec<_>, _>>()?;
    let name = known(&change.name)?;
    let (mut machine, _lock) = locked(context, &name)?;
    if let Some(cluster) = machine.driver.cluster_network() {
        return Err(Failure::new(format!(
            "`{name}` has no port forwards: it is behind the firewall of its cluster"
        ))
        .hint(format!("open a port there with `rmachine cluster port add --cluster {cluster} PORT`")));
    }
    let printer = Printer::new(&name);
    for wanted in wanted {
        let opened = match existing(&machine.driver.forwards(), &wanted) {
            Some(open) => open,
            None => open_beside_containers(context, &mut machine, &printer, wanted)?,
        };
        // The companion adds its listeners.
        let port = MachinePort { protocol: opened.protocol, port: opened.guest_port };
        call_companion(context, &machine, Request::Open(port))?;
        if opened.host_port == 0 {
            say!("{}:(chosen at the next start)", opened.host_address);
        } else {
            say!("{}", here(&opened));
        }
    }
    Ok(())
}

/// Opens a permanent forward. A conflicting forward that was opened for a container is closed or moved to make room.
fn open_beside_containers(
    context: &Context,
    machine: &mut Machine,
    printer: &Printer,
    mut wanted: Forward,
) -> Result<Forward, Failure> {
    let published = call_companion(context, machine, Request::Look)?;
    let same = published.iter().find(|it| it.port().is_behind(&wanted));
    if let Some(inner) = same.filter(|it| it.inner) {
        return open_inner(context, machine, inner, &wanted);
    }
    if wanted.host_port == 0
        && let Some(same) = same
    {
        wanted.host_port = same.forward.host_port;
    }
    let in_the_way =
        |it: &&ContainerPort| it.port().is_behind(&wanted) || has_same_number(&it.forward, &wanted);
    let in_the_way: Vec<MachinePort> = published.iter().filter(in_the_way).map(ContainerPort::port).collect();
    for port in &in_the_way {
        call_companion(context, machine, Request::Close(*port))?;
    }
    let opened = open(context, machine, printer, &wanted);
    for port in &in_the_way {
        call_companion(context, machine, Request::Open(*port))?;
    }
    opened
}

fn has_same_number(one: &Forward, other: &Forward) -> bool {
    (one.protocol, one.host_port) == (other.protocol, other.host_port)
}

/// Reopens a port that a container publishes on only one address of the machine. QEMU cannot reach such a port, so the
/// machine's companion forwards it.
fn open_inner(
    context: &Context,
    machine: &Machine,
    port: &ContainerPort,
    wanted: &Forward,
) -> Result<Forward, Failure> {
    let name = &machine.record.name;
    let number = wanted.guest_port;
    let container = &port.container;
    let refuse = |reason: &str| {
        Failure::new(format!("port {number} of `{container}` {reason}"))
            .hint(format!("publish it with `-p {number}:…`, without an address"))
    };
    let opened = call_companion(context, machine, Request::Open(port.port()))?
        .into_iter()
        .find(|it| it.port() == port.port());
    let opened = opened.ok_or_else(|| refuse(&format!("is not published on `{name}` any more")))?;
    if opened.forward.host_port == 0 {
        return Err(refuse(&opened.note));
    }
    let is_same = wanted.host_port == 0 || has_same_number(&opened.forward, wanted);
    if !is_same || wanted.host_address != opened.forward.host_address {
        return Err(refuse(&format!(
            "is published on one address of `{name}` only, and opened as {}",
            here(&opened.forward)
        )));
    }
    Ok(opened.forward)
}

/// Opens a forward. Unless a local port is requested, it uses the machine's port number, or another number if that is
/// taken.
fn open(
    context: &Context,
    machine: &mut Machine,
    printer: &Printer,
    wanted: &Forward,
) -> Result<Forward, Failure> {
    let same_number = Forward { host_port: wanted.guest_port, ..wanted.clone() };
    // Services such as ssh do not get their usual port number on this workstation, where they would be mistaken for the
    // workstation's own services.
    let takes_same = wanted.host_port == 0 && !OWN.contains(&wanted.guest_port);
    let choices = if takes_same { vec![&same_number, wanted] } else { vec![wanted] };
    let mut opened = None;
    machine.drive(context, printer, READY_LIMIT, |driver, session| {
        let mut result = Ok(());
        for choice in choices {
            result = driver.add_forward(session, choice.clone()).map(|forward| opened = Some(forward));
            if result.is_ok() {
                break;
            }
        }
        result
    })?;
    Ok(opened.expect("the driver reported that it is open"))
}

/// Returns the open forward that already satisfies a request.
fn existing(open: &[Forward], wanted: &Forward) -> Option<Forward> {
    let same = |it: &&Forward| {
        (it.protocol, it.host_address, it.guest_port)
            == (wanted.protocol, wanted.host_address, wanted.guest_port)
            && (wanted.host_port == 0 || it.host_port == wanted.host_port)
    };
    // If rmachine itself needs the machine's port, skip the first forward. That forward belongs to rmachine, and its
    // local port may change.
    let own = OWN.contains(&wanted.guest_port) && wanted.host_port == 0;
    open.iter().filter(same).nth(usize::from(own)).cloned()
}

fn rm(context: &Context, change: &Change) -> Result<(), Failure> {
    let name = known(&change.name)?;
    let (mut machine, _lock) = locked(context, &name)?;
    let printer = Printer::new(&name);
    let published = call_companion(context, &machine, Request::Look)?;
    let kept = machine.driver.forwards();
    let of_containers = published.iter().map(|it| &it.forward);
    let new = of_containers.filter(|it| it.host_port != 0 && !kept.contains(it));
    let open: Vec<Forward> = kept.iter().chain(new).cloned().collect();
    let found = change.ports.iter().map(|text| {
        chosen(&open, text)
            .map_err(|failure| failure.hint(format!("see them with `rmachine port ls {name}`")))
    });
    for forward in found.collect::<Result<Vec<_>, _>>()? {
        if kept.contains(&forward) {
            machine.drive(context, &printer, READY_LIMIT, |driver, session| {
                driver.remove_forward(session, &forward)
            })?;
        }
        // Both requests make the companion close its listeners. For a container's own forward, `Close` also keeps it
        // from being reopened.
        let own = published.iter().find(|it| it.forward == forward);
        call_companion(context, &machine, own.map_or(Request::Look, |it| Request::Close(it.port())))?;
    }
    Ok(())
}

/// Finds the open forward that `text` refers to. `text` is a value from the listing's HERE or THERE column, or the
/// argument with which the forward was opened.
fn chosen(open: &[Forward], text: &str) -> Result<Forward, Failure> {
    let here = |it: &Forward| here(it).to_string();
    let (place, protocol) = text.split_once('/').map_or((text, None), |(place, it)| (place, Some(it)));
    let has_protocol = |it: &Forward| protocol.is_none_or(|protocol| it.protocol.to_string() == protocol);
    if let Some(found) = open.iter().find(|it| here(it) == place && has_protocol(it)) {
        return Ok(found.clone());
    }
    let wanted = parse(text)?;
    let same_protocol = |it: &&Forward| it.protocol == wanted.protocol;
    let found: Vec<&Forward> = if wanted.host_port == 0 {
        // A single number means the port on the workstation, which is the port that users see. If no forward matches,
        // it means the port on the machine.
        let by_host = open.iter().filter(same_protocol).filter(|it| it.host_port == wanted.guest_port);
        let by_host: Vec<&Forward> = by_host.collect();
        let by_guest = open.iter().filter(same_protocol).filter(|it| it.guest_port == wanted.guest_port);
        if by_host.is_empty() { by_guest.collect() } else { by_host }
    } else {
        let both = |it: &&Forward| (it.host_port, it.guest_port) == (wanted.host_port, wanted.guest_port);
        open.iter().filter(same_protocol).filter(both).collect()
    };
    // If two forwards match and the first is rmachine's own, which must stay, then the user means the second.
    match found[..] {
        [] => Err(Failure::new(format!("no such port is open: {text}"))),
        [only] => Ok(only.clone()),
        [own, other] if OWN.contains(&own.guest_port) => Ok(other.clone()),
        _ => {
            let ports: Vec<String> = found.iter().map(|it| here(it)).collect();
            Err(Failure::new(format!("`{text}` may be any of {}", ports.join(", "))))
        }
    }
}

fn ls(context: &Context, list: &List) -> Result<(), Failure> {
    let name = name_or_default(context, list.name.as_ref())?;
    let machine = Machine::load(context, &name)?;
    let published = call_companion(context, &machine, Request::Look).unwrap_or_else(|failure| {
        eprintln!("warning: {}", failure.message);
        Vec::new()
    });
    let kept = machine.driver.forwards();
    let lines = lines(&kept, &published);
    match list.format.style() {
        Style::Json => say!("{}", Value::Array(lines.iter().map(Line::json).collect())),
        Style::Table => {
            let header = ["HERE", "THERE", "CONTAINER", "NOTE"].map(str::to_owned).to_vec();
            put!("{}", align(&[vec![header], lines.iter().map(Line::cells).collect()].concat()));
        }
    }
    Ok(())
}

/// A port as it is listed.
struct Line<'a> {
    forward: &'a Forward,
    container: Option<&'a ContainerPort>,
}

/// Returns the lines of the port listing: first the permanent forwards, then the ports that are open only while their
/// container runs.
fn lines<'a>(kept: &'a [Forward], published: &'a [ContainerPort]) -> Vec<Line<'a>> {
    let of_kept = |forward| {
        let leads_to = |it: &&ContainerPort| it.port().is_behind(forward);
        Line { forward, container: published.iter().find(leads_to) }
    };
    let others = published.iter().filter(|it| !kept.contains(&it.forward));
    let others = others.map(|it| Line { forward: &it.forward, container: Some(it) });
    kept.iter().map(of_kept).chain(others).collect()
}

impl Line<'_> {
    fn note(&self) -> &str {
        // The note applies only to the container's own forward, not to other forwards that lead to the same port.
        let own = self.container.filter(|it| it.forward == *self.forward);
        own.map_or("", |it| &it.note)
    }

    fn cells(&self) -> Vec<String> {
        let Forward { host_port, guest_port, protocol, .. } = self.forward;
        let is_closed = *host_port == 0 && self.container.is_some();
        let mut cells = vec![
            if is_closed { "-".to_owned() } else { here(self.forward).to_string() },
            format!("{guest_port}/{protocol}"),
            self.container.map_or("-", |it| &it.container).to_owned(),
        ];
        if !self.note().is_empty() {
            cells.push(self.note().to_owned());
        }
        cells
    }

    fn json(&self) -> Value {
        let mut line = serde_json::to_value(self.forward).expect("forwards are plain JSON");
        line["Container"] = json!(self.container.map(|it| &it.container));
        line["Note"] = json!(self.note());
        line
    }
}

/// Parses `[[ADDRESS:]HOST:]GUEST[/PROTOCOL]`, or `ADDRESS:PORT` for the same port on both sides. A host port of 0
/// means that a port is chosen later.
fn parse(text: &str) -> Result<Forward, Failure> {
    let wrong = || {
        Failure::new(format!("`{text}` is not a valid port"))
            .hint("write [[ADDRESS:]PORT-HERE:]PORT-THERE[/udp]")
    };
    let (ports, protocol) = match text.split_once('/') {
        None | Some((_, "tcp")) => (text.split('/').next().unwrap_or_default(), Protocol::Tcp),
        Some((ports, "udp")) => (ports, Protocol::Udp),
        Some(_) => return Err(wrong()),
    };
    let (rest, guest) = ports.rsplit_once(':').map_or((None, ports), |(rest, guest)| (Some(rest), guest));
    let (address, host) = match rest {
        None => (None, "0"),
        Some(rest) if rest.ends_with(']') => (Some(rest), guest),
        Some(rest) => match rest.rsplit_once(':') {
            Some((address, host)) => (Some(address), host),
            // `ADDRESS:PORT`, as in the HERE column of `port ls`.
            None if rest.contains('.') => (Some(rest), guest),
            None => (None, rest),
        },
    };
    let guest_port: u16 = guest.parse().map_err(|_| wrong())?;
    if guest_port == 0 {
        return Err(wrong());
    }
    Ok(Forward {
        protocol,
        host_address: match address {
            Some(address) => match address.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
                Some(address) => IpAddr::V6(address.parse().map_err(|_| wrong())?),
                None => IpAddr::V4(address.parse().map_err(|_| wrong())?),
            },
            None => IpAddr::V4(Ipv4Addr::LOCALHOST),
        },
        host_port: host.parse().map_err(|_| wrong())?,
        guest_port,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_on_loopback_by_default() {
        let shown = |text: &str| parse(text).map(|forward| forward.to_string());
        assert_eq!(shown("80").expect("a port"), "127.0.0.1:0 -> 80/tcp");
        assert_eq!(shown("8080:80/udp").expect("a port"), "127.0.0.1:8080 -> 80/udp");
        assert_eq!(shown("0.0.0.0:8080:80/tcp").expect("a port"), "0.0.0.0:8080 -> 80/tcp");
        assert_eq!(shown("127.0.0.1:8080").expect("a port"), "127.0.0.1:8080 -> 8080/tcp");
        for (text, listens_on) in [("[::1]:81:80", "[::1]:81"), ("[::]:80", "[::]:80")] {
            assert_eq!(here(&parse(text).expect(text)).to_string(), listens_on);
        }
        for bad in
            ["::1:81:80", "[1.2.3.4]:80", "", "0", "x", "80/sctp", "1:2:3:4", "70000", "host:1:2", ":80"]
        {
            assert!(shown(bad).is_err(), "{bad}");
        }
    }

    fn open(ports: &[&str]) -> Vec<Forward> {
        ports.iter().map(|text| parse(text).expect("a port")).collect()
    }

    #[test]
    fn the_same_request_twice_is_one_port() {
        let ports = open(&["21000:22", "8080:8080", "9090:80"]);
        let again = |text: &str| existing(&ports, &parse(text).expect("a port")).map(|it| it.host_port);
        assert_eq!(again("8080"), Some(8080));
        assert_eq!(again("80"), Some(9090));
        assert_eq!(again("9090:80"), Some(9090));
        assert_eq!(again("9091:80"), None);
        assert_eq!(again("8080/udp"), None);
        assert_eq!(again("22"), None, "rmachine's own way in is not the user's");
    }

    #[test]
    fn a_port_is_closed_by_what_the_list_shows_or_by_what_opened_it() {
        let ports = open(&["21000:22", "9090:80", "8080:8080", "9091:8080"]);
        let found = |text: &str| chosen(&ports, text).map(|it| it.host_port).ok();
        for text in ["127.0.0.1:9090", "9090", "9090:80", "80", "80/tcp"] {
            assert_eq!(found(text), Some(9090), "{text}");
        }
        assert_eq!(found("8080"), Some(8080), "the port here comes first");
        assert_eq!(found("9091:8080"), Some(9091));
        for none in ["81", "9090:81", "80/udp", "127.0.0.1:1"] {
            assert_eq!(found(none), None, "{none}");
        }
        let two = open(&["1:80", "2:80"]);
        assert!(chosen(&two, "80").expect_err("two").message.contains("127.0.0.1:1, 127.0.0.1:2"));
        let both = open(&["53:53", "53:53/udp"]);
        assert_eq!(chosen(&both, "127.0.0.1:53/udp").expect("the second").protocol, Protocol::Udp);
        let own = open(&["21000:22", "2222:22"]);
        assert_eq!(chosen(&own, "22").expect("the user's").host_port, 2222);
    }

    #[test]
    fn ports_are_listed_with_their_containers() {
        let port = |text: &str, container: &str, note: &str| {
            ContainerPort::new(parse(text).expect("a port"), container.into(), note.into())
        };
        let kept = open(&["21000:22", "9090:80", "0.0.0.0:53:53"]);
        let published = [
            port("8080:80", "web", "only root may open port 80 here"),
            port("0.0.0.0:53:53", "dns", ""),
            port("54", "old", "closed"),
        ];
        let shown: Vec<String> = lines(&kept, &published).iter().map(|it| it.cells().join(" ")).collect();
        let expected = [
            "127.0.0.1:21000 22/tcp -",
            "127.0.0.1:9090 80/tcp web",
            "0.0.0.0:53 53/tcp dns",
            "127.0.0.1:8080 80/tcp web only root may open port 80 here",
            "- 54/tcp old closed",
        ];
        assert_eq!(shown, expected);
    }
}
