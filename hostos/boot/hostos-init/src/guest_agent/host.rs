//! The agent's commands for the machine's name, addresses, clock and power.

use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};
use std::{fs, io};

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::time::{ClockId, clock_settime};
use serde_json::{Value, json};
use units_api::{Client, Method, ShutdownAction};

const SUPERVISOR_TIMEOUT: Duration = Duration::from_secs(30);
const HARDWARE_CLOCK: &str = "/sys/class/rtc/rtc0/since_epoch";

pub(super) fn name() -> io::Result<Value> {
    Ok(json!({ "host-name": nix::unistd::gethostname()?.to_string_lossy() }))
}

pub(super) fn system() -> io::Result<Value> {
    let kernel = nix::sys::utsname::uname()?;
    let mut system = json!({
        "kernel-release": kernel.release().to_string_lossy(),
        "kernel-version": kernel.version().to_string_lossy(),
        "machine": kernel.machine().to_string_lossy(),
    });
    for (key, value) in
        fs::read_to_string("/usr/lib/os-release")?.lines().filter_map(|line| line.split_once('='))
    {
        if ["ID", "NAME", "PRETTY_NAME", "VERSION", "VERSION_ID"].contains(&key) {
            system[key.to_lowercase().replace('_', "-")] = value.trim_matches('"').into();
        }
    }
    Ok(system)
}

pub(super) fn interfaces() -> io::Result<Value> {
    let mut all: Vec<Value> = Vec::new();
    let entries: Vec<_> = getifaddrs()?.collect();
    for entry in &entries {
        let name = entry.interface_name.as_str();
        if all.iter().any(|known| known["name"] == name) {
            continue;
        }
        let addresses: Value =
            entries.iter().filter(|it| it.interface_name == name).filter_map(address).collect();
        let mut interface = json!({ "name": name, "ip-addresses": addresses });
        // An interface's first entry holds its link-layer address.
        if let Some(mac) = entry.address.and_then(|address| address.as_link_addr()?.addr()) {
            interface["hardware-address"] = mac.map(|byte| format!("{byte:02x}")).join(":").into();
        }
        all.push(interface);
    }
    Ok(all.into())
}

fn address(entry: &InterfaceAddress) -> Option<Value> {
    let address = entry.address?;
    let mask = entry.netmask?;
    let (kind, address, prefix) = if let Some(address) = address.as_sockaddr_in() {
        ("ipv4", IpAddr::V4(address.ip()), mask.as_sockaddr_in()?.ip().to_bits().count_ones())
    } else {
        (
            "ipv6",
            IpAddr::V6(address.as_sockaddr_in6()?.ip()),
            mask.as_sockaddr_in6()?.ip().to_bits().count_ones(),
        )
    };
    Some(json!({ "ip-address-type": kind, "ip-address": address, "prefix": prefix }))
}

pub(super) fn time() -> io::Result<Value> {
    let now = UNIX_EPOCH.elapsed().map_err(io::Error::other)?;
    Ok(u64::try_from(now.as_nanos()).map_err(io::Error::other)?.into())
}

/// Sets the system time. The default is the time of the hardware clock, which keeps running while the machine is
/// suspended.
pub(super) fn set_time(nanoseconds: &Value) -> io::Result<Value> {
    let time = match serde_json::from_value(nanoseconds.clone())? {
        Some(nanoseconds) => Duration::from_nanos(nanoseconds),
        None => {
            let seconds = fs::read_to_string(HARDWARE_CLOCK).ok().and_then(|text| text.trim().parse().ok());
            Duration::from_secs(
                seconds.ok_or_else(|| io::Error::other("cannot read the hardware clock; give a time"))?,
            )
        }
    };
    clock_settime(ClockId::CLOCK_REALTIME, time.into())?;
    Ok(json!({}))
}

pub(super) fn shut_down(mode: &Value) -> io::Result<Value> {
    let action = match serde_json::from_value::<Option<String>>(mode.clone())?.as_deref() {
        None | Some("powerdown") => ShutdownAction::Poweroff,
        Some("reboot") => ShutdownAction::Reboot,
        Some("halt") => ShutdownAction::Halt,
        Some(other) => return Err(io::Error::other(format!("`{other}` is not powerdown, reboot or halt"))),
    };
    let request = Method::Shutdown { action, reason: "requested by the hypervisor".into() };
    Client::connect(Path::new(units_api::SOCKET), Some(SUPERVISOR_TIMEOUT))
        .and_then(|mut supervisor| supervisor.call(request))
        .map_err(io::Error::other)?;
    Ok(Value::Null)
}
