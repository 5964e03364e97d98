//! Configures the machine's network from its `.network` files. Without such files, every link gets an address.

use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use hostos_net::{CONTROL_SOCKET, Configuration, Network, NetworkPaths, NetworkUpError};
use scaled_timeout::scaled;

use crate::keep;
use crate::report::Reporter;

/// How long to wait for the first address.
const FIRST_ADDRESS: Duration = Duration::from_secs(45);

/// How long to wait for a network card to appear and get an address, on a machine that needs the network but has no
/// card yet.
const FIRST_CARD: Duration = Duration::from_secs(20);

/// Whether a boot can continue without an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// The machine's config is still to be fetched.
    Required,
    /// The units start even without an address. The links keep trying to get one, since a network switch may come back
    /// up later than the machines.
    Wanted,
}

/// Brings the network up and waits for an address. Succeeds without an address if no link requires one, or if `need`
/// allows that.
pub(crate) async fn bring_up(
    reporter: &Reporter,
    need: Need,
) -> Result<(Configuration, Network), NetworkUpError> {
    let configuration = read(reporter);
    let network = start(reporter, &configuration, need).await?;
    Ok((configuration, network))
}

/// Reconfigures the network if a fetched config declares different network settings.
pub(crate) async fn obey(
    reporter: &Reporter,
    old: Configuration,
    network: Network,
) -> Result<Network, NetworkUpError> {
    let configuration = read(reporter);
    if configuration == old {
        return Ok(network);
    }
    // This ends the tasks that manage the links. The new tasks take over the links in their current state.
    drop(network);
    start(reporter, &configuration, Need::Wanted).await
}

async fn start(
    reporter: &Reporter,
    configuration: &Configuration,
    need: Need,
) -> Result<Network, NetworkUpError> {
    let mut network = Network::start(configuration, &NetworkPaths::machine()).await?;
    for warning in network.warnings() {
        reporter.warn(warning);
    }
    if let Err(error) = network.listen(Path::new(CONTROL_SOCKET)) {
        reporter.warn(format!("changed network files will need a reboot: {CONTROL_SOCKET}: {error}"));
    }
    match network.wait_online(scaled(FIRST_ADDRESS)).await {
        Err(error) if need == Need::Wanted => {
            let why = error_causes::with_causes(&error);
            reporter.warn(format!("no network yet: {why}; the units start, and the links keep trying"));
            Ok(network)
        }
        // A card on USB appears seconds after its controller.
        Err(NetworkUpError::NoLink) => {
            tokio::time::timeout(scaled(FIRST_CARD), network.come_online())
                .await
                .map_err(|_| NetworkUpError::NoLink)?;
            Ok(network)
        }
        Err(error) => Err(error),
        Ok(()) => Ok(network),
    }
}

fn read(reporter: &Reporter) -> Configuration {
    let (configuration, warnings) = Configuration::read();
    for warning in warnings {
        reporter.warn(warning);
    }
    configuration
}

/// Writes the machine's address to /etc/environment, as both `COREOS_PRIVATE_IPV4` and `COREOS_PUBLIC_IPV4`, for
/// cluster units to read. Other lines are preserved.
pub(crate) fn write_environment(private: IpAddr) -> io::Result<()> {
    let text = fs::read_to_string(ENVIRONMENT).unwrap_or_default();
    let kept = fs::read_to_string(WRITTEN).unwrap_or_default();
    if let Some(fresh) = environment(&text, kept.trim(), private) {
        keep::replace(Path::new(ENVIRONMENT), &fresh)?;
        keep::replace(Path::new(WRITTEN), &format!("{private}\n"))?;
    }
    Ok(())
}

const ENVIRONMENT: &str = "/etc/environment";
/// The file that records the address that PID 1 last wrote to /etc/environment. If a line in /etc/environment has a
/// different address, the user must have set it, so the line is kept.
const WRITTEN: &str = "/var/lib/hostos/environment-address";

/// Returns the text of /etc/environment updated with `address`, or `None` if nothing changes.
fn environment(text: &str, written: &str, address: IpAddr) -> Option<String> {
    let mut fresh = String::new();
    let names = ["COREOS_PRIVATE_IPV4", "COREOS_PUBLIC_IPV4"];
    let own = |line: &str| {
        names
            .iter()
            .any(|name| line.split_once('=').is_some_and(|(key, value)| key == *name && value == written))
    };
    for line in text.lines().filter(|line| written.is_empty() || !own(line)) {
        fresh.push_str(line);
        fresh.push('\n');
    }
    for name in names {
        if !fresh.lines().any(|line| line.starts_with(&format!("{name}="))) {
            fresh.push_str(&format!("{name}={address}\n"));
        }
    }
    (fresh != text).then_some(fresh)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_follows_the_machine_and_an_authors_line_stays() {
        let one = IpAddr::from([10, 0, 0, 1]);
        let two = IpAddr::from([10, 0, 0, 2]);
        let first = environment("A=1\nCOREOS_PUBLIC_IPV4=192.0.2.9\n", "", one).expect("it changes");
        assert_eq!(first, "A=1\nCOREOS_PUBLIC_IPV4=192.0.2.9\nCOREOS_PRIVATE_IPV4=10.0.0.1\n");
        assert_eq!(environment(&first, "10.0.0.1", one), None);
        let second = environment(&first, "10.0.0.1", two).expect("it changes");
        assert_eq!(second, "A=1\nCOREOS_PUBLIC_IPV4=192.0.2.9\nCOREOS_PRIVATE_IPV4=10.0.0.2\n");
    }
}
