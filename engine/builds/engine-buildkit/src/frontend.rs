//! Translates the options of BuildKit's Dockerfile frontend into a solver request. This module does no I/O.

use std::collections::BTreeMap;

use engine_build::BuildOptions;
use engine_build::solve::{self, Request, Source};
use serde_json::{Value, json};

use crate::messages::control::Typed;

pub(crate) const NO_LLB: &str = "this engine builds Dockerfiles and has no LLB solver: pass the Dockerfile and the \
    bake file as local files, or run `rmachine use MACHINE`, then `docker buildx create --use`";

/// The frontend options that also exist in `POST /build`, each with the name of its query parameter.
const SAME_AS_QUERY: [(&str, &str); 12] = [
    ("filename", "dockerfile"),
    ("target", "target"),
    ("force-network-mode", "networkmode"),
    ("shm-size", "shmsize"),
    ("cgroup-parent", "cgroupparent"),
    ("memory", "memory"),
    ("memswap", "memswap"),
    ("cpushares", "cpushares"),
    ("cpuperiod", "cpuperiod"),
    ("cpuquota", "cpuquota"),
    ("cpusetcpus", "cpusetcpus"),
    ("cpusetmems", "cpusetmems"),
];

/// One call of the frontend.
#[derive(Default)]
pub(crate) struct Invocation {
    pub(crate) frontend: String,
    pub(crate) options: BTreeMap<String, String>,
    pub(crate) cache_imports: Vec<Typed>,
    /// The sources that `input:NAME` refers to, by name.
    pub(crate) inputs: BTreeMap<String, Source>,
}

impl Invocation {
    pub(crate) fn request(&self) -> Result<Request, String> {
        self.check_supported()?;
        let mut request = Request::default();
        request.options = self.build_options()?;
        request.platforms = self.list("platform").map(str::to_owned).collect();
        request.no_cache_stages = self.list("no-cache").map(str::to_lowercase).collect();
        if let Some(context) = self.get("context") {
            request.context = self.source(context)?;
            request.dockerfile_directory = None;
        } else if let Some(directory) = self.get("contextkey") {
            request.context = Source::Local(directory.to_owned());
        }
        request.context_subdirectory = self.get("contextsubdir").unwrap_or_default().to_owned();
        if let Some(directory) = self.get("dockerfilekey") {
            request.dockerfile_directory = Some(directory.to_owned());
        }
        for (name, address) in self.with_prefix("context:") {
            // A context name may have the suffix `::PLATFORM`, which matters only in a build for several platforms.
            let qualified = if request.platforms.len() < 2 { name.split_once("::") } else { None };
            let name = qualified.map_or(name, |(name, _)| name);
            request.named_contexts.insert(name.to_owned(), self.source(address)?);
        }
        Ok(request)
    }

    /// Returns the directories that are served by a session other than the build's own, each with the ID of the serving
    /// session.
    pub(crate) fn shared_sessions(&self) -> BTreeMap<String, String> {
        self.with_prefix("local-sessionid:").map(|(name, id)| (name.to_owned(), id.to_owned())).collect()
    }

    /// Maps the directory of each named context to a key that identifies its location on the client. With older clients
    /// the key is empty.
    pub(crate) fn directory_keys(&self) -> BTreeMap<String, String> {
        let keyed = |(name, address): (&str, &str)| {
            let key = self.get(&format!("sharedkey:localdir:{name}")).unwrap_or_default();
            Some((address.strip_prefix("local:")?.to_owned(), key.to_owned()))
        };
        self.with_prefix("context:").filter_map(keyed).collect()
    }

    /// Returns the requested `--cache-from` types that the engine does not support.
    pub(crate) fn unsupported_cache_imports(&self) -> impl Iterator<Item = &str> {
        self.cache_imports.iter().map(|import| import.kind.as_str()).filter(|kind| *kind != "registry")
    }

    fn check_supported(&self) -> Result<(), String> {
        match self.frontend.as_str() {
            "dockerfile.v0" => {}
            "gateway.v0" if self.get("source") == Some("dockerfile.v0") => {}
            "gateway.v0" => solve::check_frontend(self.get("source").unwrap_or_default())
                .map_err(|error| error.message)?,
            "" => return Err(NO_LLB.into()),
            other => {
                return Err(format!(
                    "the frontend {other:?} is not supported: this engine builds Dockerfiles"
                ));
            }
        }
        if let Some(id) = self.get("requestid") {
            let call = id.trim_start_matches("frontend.").replace("lint", "check");
            return Err(format!(
                "--call={call} is not supported by this engine: \
                 run `rmachine use MACHINE`, then `docker buildx create --use`"
            ));
        }
        Ok(())
    }

    fn build_options(&self) -> Result<BuildOptions, String> {
        let query =
            SAME_AS_QUERY.iter().filter_map(|(option, parameter)| Some((*parameter, self.get(option)?)));
        let query = query.chain(self.list("platform").take(1).map(|first| ("platform", first)));
        let mut options = BuildOptions::from_query(query).map_err(|error| error.to_string())?;
        options.build_args = self
            .with_prefix("build-arg:")
            .map(|(name, value)| (name.to_owned(), Some(value.to_owned())))
            .collect();
        if let Some(name) = self.get("hostname") {
            options
                .build_args
                .entry("BUILDKIT_SANDBOX_HOSTNAME".into())
                .or_insert_with(|| Some(name.to_owned()));
        }
        options.labels =
            self.with_prefix("label:").map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        options.no_cache = self.options.get("no-cache").is_some_and(String::is_empty);
        options.pull = self.get("image-resolve-mode") == Some("pull");
        options.extra_hosts = self.list("add-hosts").map(|host| host.replacen('=', ":", 1)).collect();
        let ulimits = self.list("ulimit").map(ulimit).collect::<Result<Vec<_>, _>>()?;
        options.ulimits = (!ulimits.is_empty()).then(|| ulimits.into());
        let imports = self.cache_imports.iter().filter(|import| import.kind == "registry");
        let images = imports.filter_map(|import| import.attributes.get("ref").map(String::as_str));
        for image in self.list("cache-from").chain(images) {
            if !options.cache_from.iter().any(|known| known == image) {
                options.cache_from.push(image.to_owned());
            }
        }
        Ok(options)
    }

    fn source(&self, address: &str) -> Result<Source, String> {
        if let Some(input) = self.inputs.get(address.strip_prefix("input:").unwrap_or(address)) {
            return Ok(input.clone());
        }
        match address.split_once(':') {
            Some(("local", directory)) => Ok(Source::Local(directory.to_owned())),
            Some(("docker-image", image)) => Ok(Source::Image(image.trim_start_matches('/').to_owned())),
            Some(("input", name)) => Err(format!("the build has no input {name:?}")),
            Some(("oci-layout", _)) => Err(
                "oci-layout:// contexts are not supported: load the image and name it with docker-image://"
                    .into(),
            ),
            _ => Ok(Source::Url(address.to_owned())),
        }
    }

    /// Returns an option. An empty value counts as absent.
    fn get(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    fn list(&self, name: &str) -> impl Iterator<Item = &str> {
        self.get(name).unwrap_or_default().split(',').filter(|item| !item.is_empty())
    }

    fn with_prefix(&self, prefix: &str) -> impl Iterator<Item = (&str, &str)> {
        self.options
            .iter()
            .filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, value.as_str())))
    }
}

/// Converts a ulimit such as `nofile=1024:2048` to the JSON of the HTTP API.
fn ulimit(text: &str) -> Result<Value, String> {
    let parsed = text.split_once('=').and_then(|(name, limits)| {
        let (soft, hard) = limits.split_once(':').unwrap_or((limits, limits));
        Some(json!({ "Name": name, "Soft": soft.parse::<i64>().ok()?, "Hard": hard.parse::<i64>().ok()? }))
    });
    parsed.ok_or_else(|| format!("invalid ulimit {text:?}: write NAME=SOFT:HARD"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(options: &[(&str, &str)]) -> Result<Request, String> {
        let options = options.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        Invocation { frontend: "dockerfile.v0".into(), options, ..Invocation::default() }.request()
    }

    #[test]
    fn options_become_a_request() {
        let built = request(&[
            ("filename", "app.Dockerfile"),
            ("build-arg:EMPTY", ""),
            ("no-cache", "Test,lint"),
            ("add-hosts", "db=10.0.0.1,six=fd00::1"),
            ("ulimit", "nofile=1:2,core=-1"),
            ("context:registry:5000/base::linux/amd64", "docker-image://busybox:1"),
            ("vcs:revision", "ignored"),
        ])
        .unwrap();
        assert_eq!(built.options.dockerfile, "app.Dockerfile");
        assert_eq!(built.options.build_args["EMPTY"], Some(String::new()));
        assert!(!built.options.no_cache && built.no_cache_stages.iter().eq(["lint", "test"]));
        assert_eq!(built.options.extra_hosts, ["db:10.0.0.1", "six:fd00::1"]);
        assert_eq!(built.options.ulimits.unwrap()[1], json!({ "Name": "core", "Soft": -1, "Hard": -1 }));
        assert!(
            matches!(&built.named_contexts["registry:5000/base"], Source::Image(name) if name == "busybox:1")
        );
        assert!(request(&[("no-cache", "")]).unwrap().options.no_cache);
        assert_eq!(request(&[("context", "https://example.com/c.tar")]).unwrap().dockerfile_directory, None);
    }

    #[test]
    fn what_cannot_be_done_is_refused_by_name() {
        for (option, error) in [
            (("requestid", "frontend.lint"), "--call=check"),
            (("context:x", "oci-layout://store@sha256:0"), "oci-layout"),
            (("context:x", "input:nosuch"), "no input"),
            (("ulimit", "nofile"), "invalid ulimit"),
            (("shm-size", "much"), "shmsize"),
        ] {
            assert!(request(&[option]).err().unwrap().contains(error), "{option:?}");
        }
    }
}
