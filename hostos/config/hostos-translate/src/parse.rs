//! Recognizes a config's format, translates it, and validates the result.

use std::borrow::Cow;

use hostos_config::{Config, Diagnostic, Rejected};

use crate::files::Files;
use crate::output::{Origins, Output};
use crate::yaml::{self, Node, Place};
use crate::{butane, cloud_config, content, mime};

/// The maximum size of a YAML config in bytes, and the maximum total size of the local files that it includes.
pub const MAX_SIZE: usize = 32 << 20;

/// The language that a config is written in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Format {
    /// Ignition JSON.
    Ignition,
    /// Butane YAML.
    Butane,
    /// YAML that begins with `#cloud-config`, or a MIME archive of such files.
    CloudConfig,
}

/// A valid config.
#[derive(Clone, Debug)]
pub struct Parsed {
    /// The config, translated to Ignition.
    pub config: Config,
    /// The language of the original.
    pub format: Format,
    /// The warnings from parsing. [`Parsed::ineffective`] finds more.
    pub warnings: Vec<Diagnostic>,
    name: String,
    origins: Option<Origins>,
}

/// Parses a config in any [`Format`], optionally compressed with gzip. `name` identifies the config in diagnostics.
///
/// # Errors
/// Returns the problems of an invalid config, with line and column.
pub fn parse(source: &[u8], name: &str, files: &dyn Files) -> Result<Parsed, Rejected> {
    parse_with(source, name, &butane::Includes::new(files))
}

pub(crate) fn parse_with(
    source: &[u8],
    name: &str,
    includes: &butane::Includes<'_>,
) -> Result<Parsed, Rejected> {
    let plain = content::is_gzip(source).then(|| content::gunzip(source, &Place::default())).transpose();
    let plain = plain.map_err(|error| reject(error, name))?;
    let source = plain.as_deref().unwrap_or(source);
    if let Some(archive) = archive(source) {
        return validate(cloud_config::archive::translate(&archive), name, Format::CloudConfig);
    }
    match Format::of(source) {
        Format::Ignition => {
            let (config, warnings) = hostos_config::parse(source, name)?;
            Ok(Parsed { config, format: Format::Ignition, warnings, name: name.into(), origins: None })
        }
        Format::Butane => translate(source, name, Format::Butane, |root| butane::translate(&root, includes)),
        Format::CloudConfig => translate(source, name, Format::CloudConfig, cloud_config::translate),
    }
}

/// Returns the source if it is a MIME archive. One that is text is converted to UTF-8, and one with binary parts is not.
fn archive(source: &[u8]) -> Option<Cow<'_, [u8]>> {
    let plain = match text_input::decode(source) {
        Ok(Cow::Borrowed(text)) => Cow::Borrowed(text.as_bytes()),
        Ok(Cow::Owned(text)) => Cow::Owned(text.into_bytes()),
        Err(_) => Cow::Borrowed(source),
    };
    mime::is_archive(&plain).then_some(plain)
}

/// Reads YAML, has `convert` translate it, and validates the result.
pub(crate) fn translate(
    source: &[u8],
    name: &str,
    format: Format,
    convert: impl FnOnce(Node) -> yaml::Result<Output>,
) -> Result<Parsed, Rejected> {
    validate(read(source).and_then(convert), name, format)
}

fn validate(translation: yaml::Result<Output>, name: &str, format: Format) -> Result<Parsed, Rejected> {
    let Output { json, origins, warnings } = translation.map_err(|error| reject(error, name))?;
    let all = |found: Vec<Diagnostic>| {
        let own = warnings.into_iter().map(|warning| in_file(warning, name));
        let mut all: Vec<_> = own.chain(found.into_iter().map(|it| origins.locate(it))).collect();
        all.sort_by_key(|it| (it.file != name, it.line, it.column));
        all
    };
    match hostos_config::parse(json.to_string().as_bytes(), name) {
        Ok((config, found)) => {
            let warnings = all(found);
            Ok(Parsed { config, format, warnings, name: name.into(), origins: Some(origins) })
        }
        Err(rejected) => Err(Rejected { diagnostics: all(rejected.diagnostics) }),
    }
}

pub(crate) fn read(source: &[u8]) -> yaml::Result<Node> {
    if source.len() > MAX_SIZE {
        return Err(Place::default().error(format!("the config has more than {} MiB", MAX_SIZE >> 20)));
    }
    let text = text_input::decode(source).map_err(|error| Place::default().error(error.to_string()))?;
    if text.starts_with("## template:") {
        return Err(Place::default().error("Jinja templates are not supported; fill in the template first"));
    }
    yaml::parse(&text.replace('\r', "\n"))
}

fn reject(error: Diagnostic, name: &str) -> Rejected {
    Rejected { diagnostics: vec![in_file(error, name)] }
}

/// Sets a diagnostic's file name, unless it already has the name of an included config.
fn in_file(diagnostic: Diagnostic, name: &str) -> Diagnostic {
    if diagnostic.file.is_empty() { Diagnostic { file: name.into(), ..diagnostic } } else { diagnostic }
}

impl Format {
    /// Detects the format of a config, which may be compressed. Unrecognised text counts as Ignition, whose parser
    /// explains what is wrong.
    #[must_use]
    pub fn of(source: &[u8]) -> Self {
        let plain = content::is_gzip(source).then(|| content::gunzip(source, &Place::default()));
        let plain = plain.and_then(Result::ok);
        let source = plain.as_deref().unwrap_or(source);
        if archive(source).is_some() {
            return Self::CloudConfig;
        }
        let text = text_input::decode(source).unwrap_or_else(|_| String::from_utf8_lossy(source));
        // YAML also ends a line at a carriage return alone.
        let text = text.replace('\r', "\n");
        let is_section = |line: &str| {
            let key = line.split_once(':').map(|(key, _)| key.trim().trim_matches(['"', '\'']));
            matches!(key, Some("variant" | "ignition" | "passwd" | "storage" | "systemd"))
        };
        let mut comments =
            text.lines().map(str::trim).take_while(|it| it.is_empty() || it.starts_with(['#', '-']));
        if text.trim_start().starts_with(['{', '[']) {
            // JSON is YAML too, and programs write Butane that way.
            let json =
                text.contains("\"variant\"").then(|| serde_json::from_str::<serde_json::Value>(&text).ok());
            let is_butane = json
                .flatten()
                .is_some_and(|it| it["variant"].is_string() && it["ignition"]["version"].is_null());
            if is_butane { Self::Butane } else { Self::Ignition }
        } else if comments.any(|line| line == "#cloud-config") {
            Self::CloudConfig
        } else if !text.starts_with("#!") && text.lines().any(is_section) {
            Self::Butane
        } else {
            Self::Ignition
        }
    }
}

impl Parsed {
    /// Adds the original's file name to a diagnostic about [`Parsed::config`]. For YAML, also adds the position in the
    /// original.
    #[must_use]
    pub fn locate(&self, diagnostic: Diagnostic) -> Diagnostic {
        let diagnostic = Diagnostic { file: self.name.clone(), ..diagnostic };
        match &self.origins {
            Some(origins) => origins.locate(diagnostic),
            None => diagnostic,
        }
    }

    /// Returns the config as Ignition JSON. An `original` that is already Ignition is returned unchanged.
    #[must_use]
    pub fn to_ignition(&self, original: String) -> String {
        if self.format == Format::Ignition { original } else { self.config.to_json() }
    }

    /// Returns warnings about settings without effect; see [`hostos_config::ineffective`].
    #[must_use]
    pub fn ineffective(&self) -> Vec<Diagnostic> {
        hostos_config::ineffective(&self.config, &self.name).into_iter().map(|it| self.locate(it)).collect()
    }

    /// Checks a translated config for unsupported settings now, while their lines in the original are still known. Two
    /// kinds of config are checked only later, on the machine: a config that was written as Ignition JSON, and a config
    /// that merges other configs, which may override its settings.
    ///
    /// # Errors
    /// Returns the errors of [`hostos_config::unsupported`].
    pub fn check_support(&self) -> Result<(), Rejected> {
        let children = &self.config.ignition.config;
        if self.origins.is_none() || !children.merge.is_empty() || children.replace.source.is_some() {
            return Ok(());
        }
        let diagnostics: Vec<_> =
            hostos_config::unsupported(&self.config).into_iter().map(|it| self.locate(it)).collect();
        if diagnostics.is_empty() { Ok(()) } else { Err(Rejected { diagnostics }) }
    }
}
