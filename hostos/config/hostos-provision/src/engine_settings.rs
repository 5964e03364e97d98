//! Merges a fetched `daemon.json` into the machine's own engine settings. See [`hostos_config::engine_settings`].

use std::io::{self, Write as _};

use hostos_config::engine_settings::{BASE, DELIVERED, PATH, join, parse};
use serde_json::Value;

use crate::root::{Access, Root};

/// Merges the delivered `daemon.json` into the machine's settings. Runs after the config's files and links are written.
pub(crate) fn join_delivered(root: &Root) -> io::Result<()> {
    let Some(base) = root.read(BASE)? else { return Ok(()) };
    let arrived =
        root.read(PATH)?.ok_or_else(|| io::Error::other("it is a link to a file that does not exist"))?;
    // The file still begins with the machine's own settings if the user appended to it or delivered no file.
    let delivered = parse(arrived.strip_prefix(&base[..]).unwrap_or(&arrived)).map_err(io::Error::other)?;
    if arrived != base {
        let mut settings = parse(&base).map_err(io::Error::other)?;
        join(&mut settings, &delivered);
        for (path, settings) in [(DELIVERED, delivered), (PATH, settings)] {
            // Either may hold the password of a proxy.
            let access = Access { uid: 0, gid: 0, mode: 0o600 };
            let text = format!("{:#}\n", Value::Object(settings));
            root.open_parent(path)?.write(access, |file| file.write_all(text.as_bytes()))?;
        }
    }
    root.open_parent(BASE)?.remove()
}

#[cfg(test)]
mod tests {
    use hostos_config::{Config, File, Link, Resource, merge};

    use super::*;

    #[test]
    fn a_file_a_link_and_an_appendix_all_keep_the_machines_settings() {
        let own = r#"{"tlsverify":true,"labels":["a=1"]}"#;
        let users = r#"{"tlsverify":false,"labels":["b=2"]}"#;
        let mut parent = Config::default();
        parent.storage.files = vec![File::inline(BASE, 0o600, own), File::inline(PATH, 0o644, own)];
        let mut children = [(); 3].map(|()| Config::default());
        children[0].storage.files.push(File::inline(PATH, 0o644, users));
        children[1].storage.files.push(File {
            path: PATH.into(),
            append: vec![Resource::inline(users)],
            ..File::default()
        });
        children[2].storage.files.push(File::inline("/opt/engine.json", 0o644, users));
        children[2].storage.links.push(Link::symbolic(PATH, "/opt/engine.json"));
        for child in children {
            let directory = tempfile::tempdir().unwrap();
            let root = Root::open(directory.path()).unwrap();
            crate::apply(&merge(&parent, &child), &root).unwrap();
            let read = |path| parse(&root.read(path).unwrap().unwrap());
            assert_eq!(read(PATH), parse(br#"{"tlsverify":true,"labels":["a=1","b=2"]}"#));
            assert_eq!(read(DELIVERED), parse(users.as_bytes()));
        }
    }
}
