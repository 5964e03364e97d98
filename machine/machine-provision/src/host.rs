//! Sets a host's name and puts the client programs on its `PATH`, so that it looks like any other machine. The engine
//! works without these, so a failure is only a warning.

use machine_core::driver::{Event, Session};

use crate::Shell;
use crate::install::BIN;
use crate::shell::{STDERR_PREFIX, quote};

/// Sets the host name, which swarm nodes are known by.
pub(crate) fn set_name(shell: &Shell, session: &Session<'_>) {
    // /etc/hosts comes first: sudo complains about a name that does not resolve.
    let script = format!(
        r#"name={}
        cat /etc/hosts 2>/dev/null | grep -qxF "127.0.1.1 $name" || printf '\n127.0.1.1 %s\n' "$name" >> /etc/hosts
        test ! -d /etc/cloud/cloud.cfg.d || echo 'preserve_hostname: true' > /etc/cloud/cloud.cfg.d/99-rmachine.cfg
        echo "$name" > /etc/hostname && {{ hostname "$name" || hostnamectl set-hostname "$name"; }}"#,
        quote(&session.place.name.host_name())
    );
    run(shell, session, &script, "the host name is unchanged");
}

/// Links the client programs that the host lacks, and lets the login user access the engine without `sudo`. That user
/// is already allowed to run `sudo`, so this grants no new rights.
pub(crate) fn add_clients(shell: &Shell, session: &Session<'_>) {
    // Prefer /usr/bin: units refer to /usr/bin/docker, and some distributions omit /usr/local/bin from sudo's PATH.
    let script = format!(
        r#"if test -n "$SUDO_USER" && command -v usermod; then groupadd -fr docker && usermod -aG docker "$SUDO_USER"; fi
        for name in docker etcdctl fleetctl kubed kvctl; do
            test -e /usr/bin/$name || test -e /usr/local/bin/$name || ln -sf {BIN}/hostbox /usr/bin/$name \
                || ln -sf {BIN}/hostbox /usr/local/bin/$name || exit
        done"#
    );
    run(shell, session, &script, "`docker` and the other clients are not on the host's PATH");
}

fn run(shell: &Shell, session: &Session<'_>, script: &str, otherwise: &str) {
    if let Err(error) = shell.root(script) {
        let cause = error.message.rsplit_once(STDERR_PREFIX).map_or(&*error.message, |(_, stderr)| stderr);
        session.observer.notice(Event::Warning(format!("{otherwise}: {cause}")));
    }
}
