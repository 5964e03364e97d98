//! Adopts a computer that runs our image. The image already has all programs and units, and its updates replace them,
//! so the computer only gets the machine's name, id and engine settings.

use hostos_config::engine_settings;
use machine_core::driver::{DriverError, Event, MachineDir, Session};
use machine_core::ignition::settings_mode;

use crate::install::{DROP_INS, File, UNIT, files};
use crate::owner::{self, Claim};
use crate::shell::quote;
use crate::{Shell, clock};

/// The empty file in a machine's directory that marks the machine as running our image.
const MARK: &str = "hostos";
/// The file in which the engine's original settings are backed up when the computer is adopted. Each time the machine's
/// settings are installed, they are merged over the settings in this backup.
const FORMER_SETTINGS: &str = "/etc/docker/daemon.json.before-rmachine";

/// Returns whether a machine that is reached over ssh runs our image, instead of our daemons on another system.
#[must_use]
pub fn runs_our_image(machine: &MachineDir) -> bool {
    machine.dir.join(MARK).exists()
}

/// Stores the marker that [`runs_our_image`] checks.
pub fn mark_our_image(machine: &MachineDir) -> Result<(), DriverError> {
    machine_store::write_atomic(&machine.dir.join(MARK), b"", 0o600).map_err(|error| {
        DriverError::failed("could not record that the machine runs our image").source(error)
    })
}

/// Returns whether a host runs our image. If release 0.4.0 installed a second copy of the daemons on the host, the host
/// keeps that copy and does not count as running our image.
pub(crate) fn is_on(shell: &Shell) -> Result<bool, DriverError> {
    shell.succeeds(&format!("grep -qsx ID=rmachine /etc/os-release && test ! -e /etc/systemd/system/{UNIT}"))
}

pub(crate) fn adopt(
    shell: &Shell,
    claim: Claim,
    ignition: &[u8],
    session: &Session<'_>,
) -> Result<(), DriverError> {
    if claim != Claim::Installed && shell.succeeds("grep -q '^[^ ]* /var tmpfs ' /proc/mounts")? {
        return Err(DriverError::check("the computer runs our image from memory, and would lose its keys at its next boot")
            .hint("install it with `rmachine create -d metal`, or serve it as a diskless worker with `rmachine pxe serve`"));
    }
    // With `--hostos`, the host is marked as running our image before it is adopted.
    let has_config = matches!(claim, Claim::Created | Claim::Installed) || runs_our_image(session.place);
    owner::claim(shell, session, claim)?;
    mark_our_image(session.place)?;
    if claim != Claim::Installed {
        clock::correct(shell, session)?;
    }
    // A computer that a driver installed has its identity from its first config.
    if matches!(claim, Claim::Adopt | Claim::TakeOver) {
        set_identity(shell, session.place)?;
    }
    let is_of_engine = |path: &str| path.starts_with("/etc/docker/") || path.starts_with(DROP_INS);
    for mut file in files(&without_fetched_files(ignition, has_config), is_of_engine)? {
        if file.path == engine_settings::PATH {
            add_former_settings(shell, &mut file)?;
        }
        shell.write(&file.path, file.mode, &file.contents)?;
    }
    shell.root("systemctl daemon-reload && systemctl enable docker.service && sync && systemctl restart docker.service")?;
    session.observer.notice(Event::Step("the engine of its own image is configured".into()));
    Ok(())
}

/// Returns the Ignition config without the files that have remote sources, if `has_config` is set. That flag means that
/// the computer was installed with this config, and so has already fetched those files. Otherwise the computer was
/// adopted, and the remote files stay in the config and are rejected later.
fn without_fetched_files(ignition: &[u8], has_config: bool) -> Vec<u8> {
    let Ok(mut config) = serde_json::from_slice::<serde_json::Value>(ignition) else {
        return ignition.to_vec();
    };
    if has_config
        && let Some(files) = config.pointer_mut("/storage/files").and_then(|files| files.as_array_mut())
    {
        let is_inline = |file: &serde_json::Value| {
            file["contents"]["source"].as_str().is_some_and(|url| url.starts_with("data:"))
        };
        files.retain(is_inline);
        // If the user's engine settings are fetched from a remote source, the machine's own settings are at `BASE`.
        if !files.iter().any(|file| file["path"] == engine_settings::PATH) {
            for file in files.iter_mut().filter(|file| file["path"] == engine_settings::BASE) {
                file["path"] = engine_settings::PATH.into();
            }
        }
    }
    config.to_string().into_bytes()
}

/// Sets the host's name and `/etc/machine-id` to those of the machine. The id must match because the cluster knows a
/// machine by the id in its certificate, and the host's updater has to take the restart lock under that same id.
fn set_identity(shell: &Shell, machine: &MachineDir) -> Result<(), DriverError> {
    let name = quote(&machine.name.host_name());
    shell.root(&format!("echo {name} > /etc/hostname && hostname {name}"))?;
    let id = machine.id.simple();
    if !shell.succeeds(&format!("grep -qx {id} /etc/machine-id"))? {
        shell.write("/etc/machine-id", 0o444, format!("{id}\n").as_bytes())?;
        shell.root("systemctl try-restart hostos-update.service")?;
    }
    Ok(())
}

/// Keeps the computer's earlier engine settings, such as a data root on another disk, unless the machine's settings
/// override them.
fn add_former_settings(shell: &Shell, file: &mut File) -> Result<(), DriverError> {
    let path = engine_settings::PATH;
    let former = shell.root(&format!(
        "test -e {FORMER_SETTINGS} || if test -e {path}; then cp -p {path} {FORMER_SETTINGS}
         else mkdir -p /etc/docker && touch {FORMER_SETTINGS}; fi
         cat {FORMER_SETTINGS}"
    ))?;
    let settings = combine(former.as_bytes(), &file.contents).map_err(|reason| {
        DriverError::failed(format!("{FORMER_SETTINGS} on the host is unusable: {reason}"))
    })?;
    file.mode = settings_mode(&settings);
    file.contents = settings.into_bytes();
    Ok(())
}

fn combine(former: &[u8], own: &[u8]) -> Result<String, String> {
    let own = engine_settings::parse(own)?;
    let mut settings = engine_settings::parse(former)?;
    // Only the new owner's settings decide who may reach the engine.
    for key in engine_settings::FIXED.into_iter().chain(["hosts"]) {
        settings.remove(key);
        settings.extend(own.get(key).map(|value| (key.to_owned(), value.clone())));
    }
    if let Some(labels) = settings.get_mut("labels").and_then(|labels| labels.as_array_mut()) {
        let name = |label: &serde_json::Value| Some(label.as_str()?.split('=').next()?.to_owned());
        let own_labels = own.get("labels").and_then(|labels| labels.as_array());
        labels.retain(|label| !own_labels.into_iter().flatten().any(|new| name(new) == name(label)));
    }
    engine_settings::join(&mut settings, &own);
    Ok(format!("{:#}\n", serde_json::Value::Object(settings)))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn the_computers_settings_stay_except_for_access_and_what_the_machine_sets() {
        let former = json!({
            "hosts": ["tcp://0.0.0.0:2375"], "tls": false, "data-root": "/data", "mtu": 1400,
            "labels": ["provider=qemu", "rack=3"],
        });
        let own = json!({ "hosts": ["tcp://0.0.0.0:2376"], "tlsverify": true, "mtu": 9000, "labels": ["provider=generic"] });
        let combined = |former: &str| -> Value {
            serde_json::from_str(&combine(former.as_bytes(), own.to_string().as_bytes()).unwrap()).unwrap()
        };
        let expected = json!({
            "hosts": ["tcp://0.0.0.0:2376"], "tlsverify": true, "data-root": "/data", "mtu": 9000,
            "labels": ["rack=3", "provider=generic"],
        });
        assert_eq!(combined(&former.to_string()), expected);
        assert_eq!(combined(""), own);
    }
}
