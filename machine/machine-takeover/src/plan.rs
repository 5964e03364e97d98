//! Plans a takeover: examines the old system, and asks the user to confirm that its disk may be erased. Nothing is
//! written to the server.

use std::collections::BTreeSet;
use std::net::IpAddr;

use hostos_api::Arch;
use hostos_api::manifest::{Flavor, SIGNATURE_FILE};
use install_api::takeover::{DRIVERS_FILE, Drivers, IMAGE_FEATURE};
use machine_core::driver::{DriverError, Session};
use machine_core::ports::SSH_PORT;
use machine_provision::{Shell, generate_login_key, quote, wait_for_cloud_init};
use machine_store::Image;
use takeover_core::disk::{self, Disk};
use takeover_core::firewall::{self, Firewall};
use takeover_core::network::{self, Network};
use takeover_core::{Facts, checks};

use crate::config::Kept;
use crate::{Request, last_line, refused, step, survey, warn};

/// A takeover whose checks have passed.
pub(crate) struct Plan {
    pub(crate) facts: Facts,
    pub(crate) image: Image,
    pub(crate) disk: Disk,
    pub(crate) kept: Kept,
    /// The directory on the old system to which the release is copied.
    pub(crate) directory: String,
}

/// Plans the takeover. Returns `None` if the server runs our image already.
pub(crate) fn make(request: &dyn Request, session: &Session<'_>) -> Result<Option<Plan>, DriverError> {
    let shell = settled_login(request, session)?;
    if shell.run("grep -qsx ID=rmachine /etc/os-release").is_ok() {
        return Ok(None);
    }
    let facts = survey(&shell)?;
    request.note_uptime(facts.uptime())?;
    step(session, format!("found {}", facts.system_name()));
    let arch = checks::architecture(&facts, request.arch()).map_err(refused)?;
    checks::kexec(&facts).map_err(refused)?;
    let resolve = |name| last_line(&shell, &format!("cd /dev; readlink -f -- {0} || echo {0}", quote(name)));
    let named = request.disk().map(resolve).transpose()?;
    let choice = disk::choose(&facts, named.as_deref()).map_err(refused)?;

    // Behind NAT, the server's own address and port differ from those that this workstation connects to.
    let connection = last_line(&shell, "echo $SSH_CONNECTION")?;
    let mut own_end = connection.split(' ').skip(2);
    let address = own_end.next().and_then(|address| address.parse::<IpAddr>().ok());
    let port = own_end.next().and_then(|port| port.parse().ok()).unwrap_or(request.endpoint().0.port());
    let network = network::keep(&facts, address.map(|address| address.to_canonical())).map_err(refused)?;
    let keys = login_keys(&shell, session)?;
    let image = choose_image(request, &facts, arch, &choice.disk, &network, session)?;
    checks::release(&facts, &image.manifest).map_err(refused)?;
    let size = image.manifest.files.values().map(|file| file.size).sum();
    let directory = checks::directory(&facts, size).map_err(refused)? + "/rmachine-takeover";

    let mut kept =
        Kept { user: request.endpoint().1.to_owned(), keys, files: network.files, leases: network.leases };
    if port != SSH_PORT {
        kept.files.insert("/etc/ssh/sshd_config.d/70-kept.conf".to_owned(), format!("Port {port}\n"));
    }
    // A config that is unusable fails here, while the old system runs.
    let config = kept.for_disk(session.place)?;
    network.warnings.into_iter().for_each(|warning| warn(session, warning));
    for other in &choice.others {
        warn(
            session,
            format!("{other} keeps its part of the old system; the firmware must not boot from it"),
        );
    }
    let mounts = if choice.mounts.is_empty() { "all its data".to_owned() } else { choice.mounts.join(", ") };
    let mut loss =
        format!("`--hostos` erases {} of {}, with {mounts}", choice.disk, request.endpoint().0.ip());
    if let Some(old) = firewall::find(&facts) {
        let is_lost = !old.is_replaced_by(&config);
        report_firewall(&old, is_lost, session)?;
        if is_lost {
            loss += ", and removes its firewall";
        }
    }
    request.confirm(&loss)?;
    Ok(Some(Plan { facts, image, disk: choice.disk, kept, directory }))
}

/// Names the rules of the old system's firewall, and stores a copy of them in the machine's directory.
fn report_firewall(old: &Firewall, is_lost: bool, session: &Session<'_>) -> Result<(), DriverError> {
    let directory = &session.place.dir;
    for (program, listing) in &old.listings {
        let path = directory.join(format!("old-{program}.rules"));
        machine_store::write_atomic(&path, listing.as_bytes(), 0o600).map_err(|error| {
            DriverError::failed(format!("could not write {}", path.display())).source(error)
        })?;
    }
    let copy = format!("the takeover stores a copy as {}/old-*.rules", directory.display());
    if is_lost {
        let advice = "to have a firewall, declare /var/lib/iptables/rules-save and /var/lib/ip6tables/rules-save \
                      with `--ignition`";
        warn(session, format!("the server's firewall rules are not kept ({copy}); {advice}:{old}"));
    } else {
        step(session, format!("the firewall of `--ignition` replaces the server's rules; {copy}"));
    }
    Ok(())
}

/// Returns the kernel drivers that an image lists. Fails if the image cannot replace a running system.
pub fn drivers_of(image: &Image) -> Result<Drivers, DriverError> {
    let unusable = || DriverError::check(format!("the image {} cannot replace a running system", image.id));
    if !image.manifest.features.iter().any(|feature| feature == IMAGE_FEATURE) {
        return Err(unusable().hint("use a newer image"));
    }
    if !image.dir.join(SIGNATURE_FILE).exists() {
        return Err(unusable()
            .source("it has no signature")
            .hint(format!("add it again with its {SIGNATURE_FILE}")));
    }
    let bytes =
        machine_store::read(&image.dir.join(DRIVERS_FILE)).map_err(|error| unusable().source(error))?;
    serde_json::from_slice(&bytes).map_err(|error| unusable().source(error))
}

/// Logs in once cloud-init has finished. cloud-init configures the network, and may restart sshd or the server.
fn settled_login(request: &dyn Request, session: &Session<'_>) -> Result<Shell, DriverError> {
    let shell = request.log_in(session)?;
    match wait_for_cloud_init(&shell, session) {
        Err(_) if shell.run("true").is_err() => {
            let shell = request.log_in(session)?;
            wait_for_cloud_init(&shell, session).map(|()| shell)
        }
        result => result.map(|()| shell),
    }
}

/// Returns the machine's public key, and all keys that the login user's account accepts without restrictions. If the
/// user logs in through ssh-agent, the agent's key is among them.
fn login_keys(shell: &Shell, session: &Session<'_>) -> Result<BTreeSet<String>, DriverError> {
    let listed = shell.run("cat ~/.ssh/authorized_keys; echo; cat ~/.ssh/authorized_keys2 || true")?;
    let own = generate_login_key(session.place)?;
    let lines = listed.lines().chain([own.as_str()]).map(str::trim);
    let keys: BTreeSet<String> =
        lines.filter(|line| machine_ssh::HostKey::from_public(line).is_ok()).map(str::to_owned).collect();
    if keys.is_empty() {
        return Err(DriverError::check(
            "the public key of the login is not in ~/.ssh/authorized_keys on the server",
        )
        .hint("name the file of the private key with the driver's flags"));
    }
    Ok(keys)
}

fn choose_image(
    request: &dyn Request,
    facts: &Facts,
    arch: Arch,
    disk: &Disk,
    network: &Network,
    session: &Session<'_>,
) -> Result<Image, DriverError> {
    let gap = |image: &Image| {
        let missing = checks::missing_drivers(&drivers_of(image)?, disk, network);
        let text = format!("the image {} lacks drivers: {}", image.id, missing.join(", "));
        Ok::<_, DriverError>((!missing.is_empty()).then_some(text))
    };
    if request.named_image().is_some() {
        let image = request.image(Flavor::Metal, arch)?;
        gap(&image)?.into_iter().for_each(|text| warn(session, text));
        return Ok(image);
    }
    if checks::smallest_flavor(facts) == Flavor::Vm {
        let image = request.image(Flavor::Vm, arch)?;
        let Some(text) = gap(&image)? else { return Ok(image) };
        step(session, format!("{text}; trying `metal`"));
    }
    let image = request.image(Flavor::Metal, arch)?;
    let Some(text) = gap(&image)? else { return Ok(image) };
    let hint = format!("our kernel may have them under other names: `--hostos-image {}` tries it", image.id);
    Err(DriverError::check(text).hint(hint))
}
