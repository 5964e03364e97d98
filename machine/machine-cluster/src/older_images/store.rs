//! Replaces the store of managers that run release 0.5.0 or older, whose fleetd cannot perform a request. The
//! workstation then performs the steps of [`swarm_node::restore::pending`] as shell commands, with the same corrected
//! snapshot and the same files.
//!
//! An interruption can leave the store stopped. It loses nothing, and any administrator can repeat the command.

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::progress::Printer;
use machine_control::ssh;
use machine_provision::{Shell, quote};
use swarm_node::restore::{DIRECTORY, FORMER_VARIABLES, Request, SNAPSHOT_VARIABLE, Testimony, pending};

use crate::daemons::run_as_root;
use crate::replacement::Manager;

/// The command that prints a snapshot of the data on disk, in base64. A new member has neither an identity nor a log
/// until the other members have confirmed it, and then the snapshot from which it starts is printed.
pub(crate) const EXPORT: &str = r#"PATH=/opt/rmachine/bin:$PATH; file=; copy=$(mktemp -d /var/lib/kv-copy-XXXXXX) || exit
    ETCDCTL_API=2 kvctl backup --with-v3 --data-dir /var/lib/kv --backup-dir $copy/kv > /dev/null &&
        file=$copy/kv/restored/backup.db || test -e /var/lib/kv/member/identity.json ||
        file=$(sed -n s/^ETCD_INITIAL_SNAPSHOT=//p /etc/kv.env)
    test -n "$file" && base64 -w 0 $file; status=$?; rm -rf $copy; exit $status"#;

pub(crate) fn describe(shell: &Shell) -> Testimony {
    // The word separates the file from what login scripts print.
    Testimony::of(|file| {
        let command =
            format!("file=/var/lib/fleet/tls/{file}; test ! -e $file || {{ echo TESTIMONY; cat $file; }}");
        shell.root(&command).map(|output| output.split_once("TESTIMONY").map(|(_, text)| text.to_owned()))
    })
}

pub(crate) fn replace(
    context: &Context,
    requests: &[(&Manager, Request)],
    snapshot: &[u8],
    printer: &Printer,
) -> Result<(), Failure> {
    for (manager, request) in requests {
        context.cancel().check()?;
        let shell = ssh::shell(&manager.machine)?;
        shell.root(&format!("umask 077 && mkdir -p {DIRECTORY} && rm -f {}", pending::FILE))?;
        shell.write(&request.snapshot().to_string_lossy(), 0o600, snapshot)?;
    }
    context.cancel().check()?;
    printer.step("replacing the store");
    // A running fleetd must not find the old store once its own member belongs to the new one.
    for (manager, _) in requests {
        run_as_root(&manager.machine, "systemctl stop kv.service")?;
    }
    tracing::debug!(target: "step", "stores stopped");
    for (manager, request) in requests {
        ssh::shell(&manager.machine)?.root_with(&replace_command(request), request.revocations.as_bytes())?;
    }
    Ok(())
}

/// Returns the command that starts the new store. Its input is the revocation list. A machine completes the command
/// even if the workstation goes away.
fn replace_command(request: &Request) -> String {
    let settings = request.store_settings();
    let assigned = settings.iter().filter_map(|line| line.split('=').next());
    let deletions: String = assigned.chain(FORMER_VARIABLES).map(|name| format!(" -e /^{name}=/d")).collect();
    let lines: Vec<String> = settings.iter().map(|line| quote(line)).collect();
    [
        "cd /var/lib/fleet/tls && cat > crl.pem.new && grep -q END crl.pem.new && chmod 644 crl.pem.new",
        "mv crl.pem.new crl.pem && cp -p /etc/kv.env /etc/kv.env.new",
        &format!(
            "sed -i{deletions} /etc/kv.env.new && printf '%s\\n' {} >> /etc/kv.env.new",
            lines.join(" ")
        ),
        "sync && mv /etc/kv.env.new /etc/kv.env && sync",
        &format!(
            "mkdir -p /var/lib/kv && mv /var/lib/kv {} && mkdir -m 700 /var/lib/kv",
            request.replaced().display()
        ),
        "sync && systemctl enable kv.service fleet.service && systemctl start kv.service",
        // A manager registers in the swarm when its fleetd starts. Units and containers keep running.
        "systemctl restart --no-block fleet.service",
    ]
    .join(" && ")
}

/// Deletes what the requests have left, once the new store serves.
pub(crate) fn finish(requests: &[(&Manager, Request)]) -> Result<(), Failure> {
    for (manager, request) in requests {
        let mut command =
            format!("sed -i /^{SNAPSHOT_VARIABLE}=/d /etc/kv.env && sync && rm -f {DIRECTORY}/*.db");
        if request.is_copied {
            let previous = pending::previous();
            command +=
                &format!(" && rm -rf {0} && mv {1} {0}", previous.display(), request.replaced().display());
        }
        run_as_root(&manager.machine, &command)?;
    }
    Ok(())
}
