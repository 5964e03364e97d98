//! Prepares a running machine for membership in a cluster.

use machine_core::driver::{DriverError, MachineDir};

use crate::Shell;
use crate::install::{BIN, files};

/// The host's environment file, which other programs use too.
const ENVIRONMENT: &str = "/etc/environment";

/// Writes each file in `config` to the host. `config` is the part of an Ignition config that makes the machine a
/// cluster member.
pub fn write_member_files(shell: &Shell, config: &[u8]) -> Result<(), DriverError> {
    for mut file in files(config, |_| true)? {
        if file.path == ENVIRONMENT {
            let old = shell.root(&format!("test ! -e {ENVIRONMENT} || cat {ENVIRONMENT}"))?;
            file.contents = merge_variables(&old, &String::from_utf8_lossy(&file.contents)).into_bytes();
        }
        shell.write(&file.path, file.mode, &file.contents)?;
    }
    Ok(())
}

/// Installs `kv.service` and `fleet.service` on a host that does not run our image.
pub fn install_member_units(shell: &Shell, machine: &MachineDir) -> Result<(), DriverError> {
    if !shell.succeeds(&format!("test -x {BIN}/kvd"))? {
        return Err(DriverError::failed(format!(
            "machine `{}` does not have rmachine's daemons",
            machine.name
        ))
        .hint("only machines that rmachine created can join a cluster"));
    }
    let kv = &format!(
        "Environment=ETCD_DATA_DIR=/var/lib/kv\nLimitNOFILE=65536\nOOMScoreAdjust=-999\n\
         ExecStartPre=-{BIN}/fleetd --upgrade-store-rules /etc"
    );
    // The host keeps its own /etc/machine-id, but the cluster knows the host by the id in its certificate.
    let fleet = format!("Environment=FLEET_MACHINE_ID={}\nKillMode=process", machine.id.simple());
    for (name, description, settings) in [("kv", "Key-value store", kv), ("fleet", "Unit scheduler", &fleet)]
    {
        let unit = format!(
            "[Unit]\nDescription={description} of rmachine\nAfter=network-online.target\n\
             Wants=network-online.target\n\n[Service]\nEnvironmentFile=-/etc/{name}.env\n{settings}\n\
             ExecStart={BIN}/{name}d\nRestart=always\nRestartSec=1\n\n[Install]\nWantedBy=multi-user.target\n"
        );
        shell.write(&format!("/etc/systemd/system/{name}.service"), 0o644, unit.as_bytes())?;
    }
    shell.root("systemctl daemon-reload").map(drop)
}

fn merge_variables(old: &str, new: &str) -> String {
    let is_replaced =
        |line: &&str| new.lines().any(|other| other.split('=').next() == line.split('=').next());
    old.lines().filter(|line| !is_replaced(line)).chain(new.lines()).flat_map(|line| [line, "\n"]).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_hosts_own_variables_stay() {
        assert_eq!(super::merge_variables("PATH=/bin\nA=1", "A=2\nB=3\n"), "PATH=/bin\nA=2\nB=3\n");
    }
}
