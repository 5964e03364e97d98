//! Finds the bind mounts in Docker API requests, and determines which shares are still needed.
//!
//! [`place`] decides what a bind's source refers to. A malformed body is treated as having no binds, and is left for
//! the engine to reject.

pub mod place;

use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::directory::Directory;

/// A request that may need files of the workstation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Call {
    /// `POST /containers/create`
    CreateContainer,
    /// `POST /volumes/create`
    CreateVolume,
    /// `POST /services/create`. Service updates are excluded, because their body mostly repeats what the engine sent to
    /// the client.
    CreateService,
    /// A start or restart of the container with this name or id.
    Start(String),
}

/// What happens if a bind's source does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum IfMissing {
    /// The source is created as a directory, as for `-v`.
    Create,
    /// The request fails, as for `--mount`.
    Fail,
    /// The request is passed on unchanged, because a service's bind may refer to a path that exists only on the swarm's
    /// nodes.
    Keep,
}

/// A path that a request mounts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bind {
    /// The absolute source path, as the client wrote it.
    pub source: String,
    /// Whether the container may only read the source.
    pub read_only: bool,
    /// What happens if the source does not exist.
    pub if_missing: IfMissing,
    /// Where the bind is in the request's body: a JSON pointer to a string that begins with `source`, such as
    /// `/src:/dst`.
    pointer: String,
}

impl Call {
    /// Recognizes a request by its method and target.
    #[must_use]
    pub fn of(method: &str, target: &str) -> Option<Self> {
        if method != "POST" {
            return None;
        }
        let path = target.split('?').next()?;
        // An absolute URL has a scheme and a host first.
        let path = path.split_once("://").map_or(Some(path), |(_, rest)| Some(&rest[rest.find('/')?..]))?;
        let is_version =
            |part: &&str| part.strip_prefix('v').is_some_and(|it| it.starts_with(char::is_numeric));
        let parts: Vec<&str> =
            path.split('/').filter(|part| !part.is_empty()).skip_while(is_version).collect();
        match parts[..] {
            ["containers", "create"] => Some(Self::CreateContainer),
            ["volumes", "create"] => Some(Self::CreateVolume),
            ["services", "create"] => Some(Self::CreateService),
            ["containers", name, "start" | "restart"] => Some(Self::Start(name.to_owned())),
            _ => None,
        }
    }

    /// Returns the binds in the request's body. If the request starts a container, `body` is the engine's description
    /// of that container.
    #[must_use]
    pub fn binds(&self, body: &Value) -> Vec<Bind> {
        let body = Node { value: body, pointer: String::new() };
        match self {
            Self::CreateContainer | Self::Start(_) => {
                let host = body.get("HostConfig");
                let short = host.get("Binds").items().into_iter().filter_map(|bind| short_form(&bind));
                let mounts = host.get("Mounts").items();
                short.chain(mounts.iter().filter_map(mount)).collect()
            }
            Self::CreateVolume => Vec::from_iter(volume(&body.get("Driver"), &body.get("DriverOpts"))),
            Self::CreateService => {
                let mounts = body.get("TaskTemplate").get("ContainerSpec").get("Mounts").items();
                mounts
                    .iter()
                    .filter_map(mount)
                    .map(|bind| Bind { if_missing: IfMissing::Keep, ..bind })
                    .collect()
            }
        }
    }
}

impl Bind {
    /// Rewrites this bind in its request body so that it mounts `source`.
    ///
    /// # Errors
    /// The request's syntax cannot express that path.
    pub fn redirect(&self, body: &mut Value, source: &str) -> Result<(), String> {
        if let Some(Value::String(text)) = body.pointer_mut(&self.pointer) {
            if text.len() > self.source.len() && source.contains(':') {
                return Err(format!(
                    "{} is {source}, and `-v` cannot have a colon: use `--mount`",
                    self.source
                ));
            }
            text.replace_range(..self.source.len(), source);
        }
        Ok(())
    }
}

/// Parses a bind of the form `SOURCE:TARGET[:OPTIONS]`.
fn short_form(bind: &Node<'_>) -> Option<Bind> {
    let (source, options) = match bind.text().split(':').collect::<Vec<_>>()[..] {
        [source, _] => (source, ""),
        [source, _, options] => (source, options),
        _ => return None,
    };
    bind.bind(source, has_option(options, "ro"), IfMissing::Create)
}

fn mount(mount: &Node<'_>) -> Option<Bind> {
    match mount.get("Type").text() {
        "bind" => {
            let creates = *mount.get("BindOptions").get("CreateMountpoint").value == true;
            let source = mount.get("Source");
            let if_missing = if creates { IfMissing::Create } else { IfMissing::Fail };
            source.bind(source.text(), *mount.get("ReadOnly").value == true, if_missing)
        }
        // Ignore the mount's `ReadOnly`. The volume outlives this mount, so only the volume's own options make it
        // read-only.
        "volume" => {
            let driver = mount.get("VolumeOptions").get("DriverConfig");
            volume(&driver.get("Name"), &driver.get("Options"))
        }
        _ => None,
    }
}

/// Returns the path that a volume binds, if the volume uses the `local` driver with `o=bind` or `o=rbind`.
fn volume(driver: &Node<'_>, options: &Node<'_>) -> Option<Bind> {
    let flags = options.get("o").text();
    let device = options.get("device");
    if !matches!(driver.text(), "" | "local") || !(has_option(flags, "bind") || has_option(flags, "rbind")) {
        return None;
    }
    device.bind(device.text(), has_option(flags, "ro"), IfMissing::Fail)
}

fn has_option(options: &str, option: &str) -> bool {
    options.split(',').any(|word| word == option)
}

/// A JSON value and its position in the body. An absent value is null.
struct Node<'a> {
    value: &'a Value,
    pointer: String,
}

impl<'a> Node<'a> {
    /// Returns a field, ignoring the case of its name as Go's decoder does.
    fn get(&self, name: &str) -> Self {
        let found = self.value.as_object().and_then(|fields| {
            fields
                .get_key_value(name)
                .or_else(|| fields.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)))
        });
        match found {
            Some((key, value)) => Self { value, pointer: format!("{}/{key}", self.pointer) },
            None => Self { value: &Value::Null, pointer: String::new() },
        }
    }

    fn items(&self) -> Vec<Self> {
        let items = self.value.as_array().into_iter().flatten().enumerate();
        items.map(|(at, value)| Self { value, pointer: format!("{}/{at}", self.pointer) }).collect()
    }

    fn text(&self) -> &'a str {
        self.value.as_str().unwrap_or_default()
    }

    /// Creates a bind if `source` is an absolute path. Otherwise returns `None`, because the source is either a
    /// volume's name or invalid.
    fn bind(&self, source: &str, read_only: bool, if_missing: IfMissing) -> Option<Bind> {
        let pointer = self.pointer.clone();
        source.starts_with('/').then(|| Bind { source: source.to_owned(), read_only, if_missing, pointer })
    }
}

/// Returns the machine paths that a container, volume or service mounts, given its entry in the engine's list.
#[must_use]
pub fn mounted_by(entry: &Value) -> Vec<PathBuf> {
    let mounts = [&entry["Mounts"], &entry["Spec"]["TaskTemplate"]["ContainerSpec"]["Mounts"]];
    let sources = mounts.into_iter().filter_map(Value::as_array).flatten().map(|mount| &mount["Source"]);
    let paths = sources.chain([&entry["Options"]["device"]]).filter_map(Value::as_str);
    paths.filter(|path| path.starts_with('/')).map(PathBuf::from).collect()
}

/// Returns whether any of the `mounted` paths is at or below the share's mount point on the machine.
#[must_use]
pub fn is_used(share: &Directory, mounted: &[PathBuf]) -> bool {
    mounted.iter().any(|path| path.starts_with(Path::new(&share.target)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn summary(call: &Call, body: &Value) -> Vec<String> {
        let line = |bind: &Bind| format!("{} {} {:?}", bind.source, bind.read_only, bind.if_missing);
        call.binds(body).iter().map(line).collect()
    }

    #[test]
    fn requests_are_recognized_with_and_without_a_version() {
        for (target, call) in [
            ("/containers/create", Some(Call::CreateContainer)),
            ("/v1.50/containers/create?name=http://a/b", Some(Call::CreateContainer)),
            ("http://docker/v1.41/volumes/create", Some(Call::CreateVolume)),
            ("/volumes/create", Some(Call::CreateVolume)),
            ("/v1.50/services/create", Some(Call::CreateService)),
            ("/v1.50/containers/create/start", Some(Call::Start("create".into()))),
            ("/v1.50/services/web/update?version=3", None),
            ("/v1.50/images/create", None),
        ] {
            assert_eq!(Call::of("POST", target), call, "{target}");
        }
        assert_eq!(Call::of("DELETE", "/containers/create"), None);
    }

    #[test]
    fn a_container_binds_in_three_ways() {
        let device =
            json!({ "DriverConfig": { "Options": { "type": "none", "o": "bind", "device": "/e" } } });
        let body = json!({ "hostconfig": {
            "binds": ["/a:/x", "/b:/y:z,ro", "name:/z", "/anonymous", "/too:/many:ro:parts", 7],
            "Mounts": [
                { "Type": "bind", "Source": "/c", "ReadOnly": true },
                { "type": "bind", "source": "/d", "BindOptions": { "CreateMountpoint": true } },
                { "Type": "volume", "Source": "v", "ReadOnly": true, "VolumeOptions": device },
                { "Type": "bind", "Source": "relative" },
                { "Type": "tmpfs", "Source": "/f" },
            ],
        } });
        assert_eq!(
            summary(&Call::CreateContainer, &body),
            ["/a false Create", "/b true Create", "/c true Fail", "/d false Create", "/e false Fail"]
        );
        assert!(Call::CreateContainer.binds(&json!({ "HostConfig": null })).is_empty());
    }

    #[test]
    fn volumes_and_services_bind_too() {
        let volume =
            |driver: &str, o: &str| json!({ "Driver": driver, "DriverOpts": { "o": o, "device": "/a" } });
        assert_eq!(summary(&Call::CreateVolume, &volume("local", "ro,rbind")), ["/a true Fail"]);
        assert!(summary(&Call::CreateVolume, &volume("", "addr=bind")).is_empty());
        assert!(summary(&Call::CreateVolume, &volume("plugin", "bind")).is_empty());
        let mounts = json!([{ "Type": "bind", "Source": "/a" }]);
        let service = json!({ "TaskTemplate": { "ContainerSpec": { "Mounts": mounts } } });
        assert_eq!(summary(&Call::CreateService, &service), ["/a false Keep"]);
    }

    #[test]
    fn only_the_source_is_replaced() {
        let host = |short: &str, long: &str| json!({ "HostConfig": { "binds": [short], "Mounts": [{ "Type": "bind", "Source": long }] } });
        let mut body = host("/a:/a:ro", "/b");
        let binds = Call::CreateContainer.binds(&body);
        assert!(binds[0].redirect(&mut body, "/with:colon").is_err());
        binds[0].redirect(&mut body, "/mnt/a").unwrap();
        binds[1].redirect(&mut body, "/with:colon").unwrap();
        assert_eq!(body, host("/mnt/a:/a:ro", "/with:colon"));
    }

    #[test]
    fn a_share_is_used_by_what_is_mounted_from_inside_it() {
        let entries = [
            json!({ "Mounts": [{ "Source": "/p/a/sub" }, { "Source": "" }] }),
            json!({ "Options": { "device": "/p/b" } }),
            json!({ "Spec": { "TaskTemplate": { "ContainerSpec": { "Mounts": [{ "Source": "/p/c" }] } } } }),
            json!({ "Mounts": [{ "Source": "/" }], "Options": null }),
        ];
        let mounted: Vec<PathBuf> = entries.iter().flat_map(mounted_by).collect();
        let used = |target: &str| {
            let share = Directory { number: 1, source: "/x".into(), target: target.into(), read_only: false };
            is_used(&share, &mounted)
        };
        assert_eq!(["/p/a", "/p/b", "/p/c", "/p/ab", "/q"].map(used), [true, true, true, false, false]);
    }
}
