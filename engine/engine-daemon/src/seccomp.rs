//! Provides a container's seccomp filter, using the built-in profile, the one from `--seccomp-profile`, or the
//! container's own.

use anyhow::Context;
use engine_core::spec::Seccomp;
use engine_core::{Error, Result};
use engine_options::Config;
use engine_runtime::seccomp::{Profile, default_filter};

pub(super) struct Profiles {
    engine_default: Option<Profile>,
    kernel: String,
}

impl Profiles {
    /// Loads `--seccomp-profile`. An invalid profile prevents the engine from starting.
    pub(super) fn load(config: &Config, kernel: String) -> anyhow::Result<Profiles> {
        let Some(path) = &config.seccomp_profile else {
            return Ok(Profiles { engine_default: None, kernel });
        };
        let read = || anyhow::Ok(Profile::parse(&text_input::read(path)?)?);
        let profile =
            read().with_context(|| format!("opening seccomp profile ({}) failed", path.display()))?;
        Ok(Profiles { engine_default: Some(profile), kernel })
    }

    pub(super) fn filter(&self, choice: Seccomp<'_>, capabilities: &[String]) -> Result<Vec<u64>> {
        let compiled = match (choice, &self.engine_default) {
            (Seccomp::Unconfined, _) => Ok(Vec::new()),
            (Seccomp::Builtin, _) | (Seccomp::EngineDefault, None) => Ok(default_filter(capabilities)),
            (Seccomp::EngineDefault, Some(profile)) => profile.compile(capabilities, &self.kernel),
            (Seccomp::Profile(json), _) => {
                Profile::parse(json).and_then(|profile| profile.compile(capabilities, &self.kernel))
            }
        };
        compiled.map_err(|error| Error::bad(error.to_string()))
    }
}
