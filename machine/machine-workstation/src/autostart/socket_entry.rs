//! Writes the files that serve the selected machine's socket at login: a socket unit with its service, or an XDG
//! autostart entry if there is no systemd. Each user has one set of these files, because Docker has one current
//! context.

use std::fs;
use std::path::{Path, PathBuf};

use machine_control::failure::Failure;
use machine_types::MachineName;

use super::entry::{Entry, desktop_entry, enable, printable, unit_command, write};
use super::{remove_file, session};

const NAME: &str = "rmachine-docker";

/// Writes the files that serve the machine's socket from the next login on. Returns the configuration directory that
/// contains the files.
pub(crate) fn install(store: &Path, name: &MachineName, socket: &Path) -> Result<PathBuf, Failure> {
    let entry = Entry::of(store)?;
    install_for(&entry, name, socket)?;
    Ok(entry.config)
}

fn install_for(entry: &Entry, name: &MachineName, socket: &Path) -> Result<(), Failure> {
    let program = printable(&entry.program)?;
    let store = printable(&entry.store)?;
    let head = head(socket);
    let arguments = format!("serve-socket --at-login {name}");
    let [link, socket_unit, service, desktop] = paths(&entry.config);
    remove_from(&entry.config)?;
    if !entry.has_systemd {
        return write(&desktop, &format!("{head}{}", desktop_entry(program, store, &arguments)));
    }
    let escaped = |path: &Path| printable(path).map(|text| text.replace('%', "%%"));
    let record = escaped(&socket.with_file_name("config.json"))?;
    let socket = escaped(socket)?;
    let head = format!("{head}[Unit]\nDescription=Docker socket of the machine {name}\n");
    let command = unit_command(program, store);
    let service_text = format!(
        "{head}
[Service]
ExecStart={command} {arguments}
StandardInput=socket
StandardOutput=journal
"
    );
    let socket_text = format!(
        "{head}ConditionPathExists={record}

[Socket]
ListenStream={socket}
SocketMode=0600

[Install]
WantedBy=sockets.target
"
    );
    write(&service, &service_text)?;
    write(&socket_unit, &socket_text)?;
    enable(&socket_unit, &link)
}

/// Removes the files that serve a machine's socket when this user logs in, whichever machine they are for.
pub fn remove(store: &Path) -> Result<(), Failure> {
    // Without a home directory, there are no files to remove.
    Entry::of(store).map_or(Ok(()), |entry| remove_from(&entry.config))
}

/// Removes the login files in `config` if they are for this socket, which is going away. Returns whether it removed
/// them.
pub(crate) fn withdraw(config: &Path, socket: &Path) -> Result<bool, Failure> {
    if !serves(config, socket) {
        return Ok(false);
    }
    if let Err(error) = session::call_manager("systemctl", &["stop", &format!("{NAME}.socket")]) {
        tracing::debug!(%error, "the socket unit was not stopped");
    }
    remove_from(config).map(|()| true)
}

fn serves(config: &Path, socket: &Path) -> bool {
    paths(config)
        .iter()
        .filter_map(|path| fs::read_to_string(path).ok())
        .any(|it| it.starts_with(&head(socket)))
}

fn remove_from(config: &Path) -> Result<(), Failure> {
    paths(config).iter().try_for_each(|path| remove_file(path))
}

fn head(socket: &Path) -> String {
    format!("# Written by `rmachine use` for {}; `rmachine use --unset` removes it.\n", socket.display())
}

fn paths(config: &Path) -> [PathBuf; 4] {
    [
        format!("systemd/user/sockets.target.wants/{NAME}.socket"),
        format!("systemd/user/{NAME}.socket"),
        format!("systemd/user/{NAME}.service"),
        format!("autostart/{NAME}.desktop"),
    ]
    .map(|path| config.join(path))
}

#[test]
fn the_last_machine_that_was_selected_has_the_entry() {
    let home = tempfile::tempdir().unwrap();
    let install = |name: &str, has_systemd| {
        let entry = Entry {
            config: home.path().into(),
            store: "/100%".into(),
            program: "/bin/r".into(),
            has_systemd,
        };
        let socket = PathBuf::from(format!("/100%/machines/{name}/docker.sock"));
        install_for(&entry, &name.parse().unwrap(), &socket).unwrap();
        assert!(serves(home.path(), &socket));
        socket
    };
    let first = install("a", false);
    install("b", true);
    assert!(!withdraw(home.path(), &first).unwrap());
    let [enabled, _, service, desktop] =
        paths(home.path()).map(|it| fs::read_to_string(it).unwrap_or_default());
    assert!(enabled.contains("\nListenStream=/100%%/machines/b/docker.sock\n"), "{enabled}");
    assert!(service.contains(r#"ExecStart="/bin/r" -s "/100%%" serve-socket --at-login b"#), "{service}");
    assert_eq!(desktop, "");
}
