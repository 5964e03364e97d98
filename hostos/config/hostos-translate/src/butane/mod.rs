//! Translates the `fcos` and `flatcar` variants of Butane. Butane is Ignition written in YAML with snake-case keys,
//! plus shorthands that it calls "sugar".

mod includes;
mod mount_units;
mod schema;
mod trees;

pub(crate) use includes::Includes;
use schema::{Field, Kind, VERSIONS};
use serde_json::json;

use crate::content::is_usual_mode;
use crate::output::Output;
use crate::yaml::{Node, Result, hint};

pub(crate) fn translate(root: &Node, includes: &Includes<'_>) -> Result<Output> {
    let (variant, minor) = version(root)?;
    refuse_unsupported(root)?;
    let mut translator = Translator { out: Output::new(minor), variant, minor, includes, mounts: Vec::new() };
    translator.object(root, schema::CONFIG, "$")?;
    // Last, because entries of the config itself override what these generate.
    for (filesystem, origin) in std::mem::take(&mut translator.mounts) {
        mount_units::add(&mut translator.out, &filesystem, &origin)?;
    }
    if minor >= 1
        && let Some(trees) = root.get("storage").and_then(|storage| storage.get("trees"))
    {
        trees.items()?.try_for_each(|tree| translator.tree(tree))?;
    }
    Ok(translator.out)
}

/// Returns the config's variant, and the minor version of the Ignition spec that it translates to.
fn version(root: &Node) -> Result<(&str, u32)> {
    let header = "begin a Butane config with `variant: flatcar` and `version: 1.1.0`; the older Container Linux \
                  Config is not supported";
    let required = |key| root.require(key).map_err(|error| hint(error, header));
    let variant_node = required("variant")?;
    let version_node = required("version")?;
    let variant = variant_node.text()?;
    let version = version_node.text()?;
    let known: Vec<_> = VERSIONS.iter().filter(|(name, ..)| *name == variant).collect();
    let (Some((_, oldest, _)), Some((_, newest, _))) = (known.first(), known.last()) else {
        let error = variant_node.at.error(format!("the variant `{variant}` is not supported"));
        return Err(hint(error, "use `fcos` or `flatcar`"));
    };
    let found = known.iter().find(|(_, number, _)| *number == version);
    found.map(|(_, _, minor)| (variant, *minor)).ok_or_else(|| {
        let error = version_node.at.error(format!("version {version} of `{variant}` is not supported"));
        hint(error, format!("use a stable version from {oldest} to {newest}"))
    })
}

fn refuse_unsupported(root: &Node) -> Result<()> {
    for (section, key, advice) in [
        ("boot_device", "luks", "the boot disk cannot be encrypted"),
        ("boot_device", "mirror", "the boot disk cannot be mirrored"),
        ("grub", "users", "the boot loader has no passwords"),
        ("storage", "luks", "volumes cannot be encrypted"),
    ] {
        let found = root.get(section).and_then(|section| section.get(key));
        if let Some(node) = found.filter(|node| node.items().map_or(true, |mut items| items.next().is_some()))
        {
            return Err(hint(
                node.at.error(format!("`{section}.{key}` is not supported: {advice}")),
                "remove it",
            ));
        }
    }
    Ok(())
}

struct Translator<'t> {
    out: Output,
    variant: &'t str,
    minor: u32,
    includes: &'t Includes<'t>,
    /// The filesystems that have `with_mount_unit`.
    mounts: Vec<(String, crate::yaml::Place)>,
}

impl Translator<'_> {
    /// Translates a mapping into the object at `path`.
    fn object(&mut self, node: &Node, fields: &[Field], path: &str) -> Result<()> {
        let mut sugar = Vec::new();
        for (key, value) in node.entries()? {
            match fields.iter().find(|field| field.0 == key) {
                None => self.out.unknown_key(key, value, fields.iter().map(|field| field.0)),
                Some((_, _, since)) if *since > self.minor => self.too_new(key, value, *since),
                Some((_, Kind::Sugar, _)) => sugar.push((key, value)),
                Some((_, kind, _)) => {
                    self.value(value, *kind, &format!("{path}.{}", schema::camel_case(key)))?
                }
            }
        }
        sugar.into_iter().try_for_each(|(key, value)| self.sugar(key, value, path))
    }

    fn value(&mut self, node: &Node, kind: Kind, path: &str) -> Result<()> {
        match kind {
            Kind::Text => self.out.set(path, node.text()?, &node.at),
            Kind::Bool => self.out.set(path, node.boolean()?, &node.at),
            Kind::Integer => self.out.set(path, node.integer()?, &node.at),
            Kind::Mode => {
                let mode = self.mode(node)?;
                self.out.set(path, mode, &node.at);
            }
            Kind::Object(fields) => {
                // Keep an existing object, because `$.ignition` already contains the version.
                if self.out.get(path).is_none_or(serde_json::Value::is_null) {
                    self.out.set(path, json!({}), &node.at);
                }
                self.object(node, fields, path)?;
            }
            Kind::Resource => self.value(node, Kind::Object(schema::RESOURCE), path)?,
            Kind::List(kind) => {
                self.out.set(path, json!([]), &node.at);
                for item in node.items()? {
                    let path = self.out.push(path, (), &item.at);
                    self.value(item, *kind, &path)?;
                }
            }
            Kind::Sugar => {}
        }
        Ok(())
    }

    /// Expands the Butane shorthand `key` of the object at `path`.
    fn sugar(&mut self, key: &str, node: &Node, path: &str) -> Result<()> {
        match key {
            "inline" | "local" => self.resource(key, node, path),
            "contents_local" => self.unit_contents(node, path),
            "ssh_authorized_keys_local" => node.items()?.try_for_each(|file| self.ssh_keys(file, path)),
            "with_mount_unit" => {
                if node.boolean()? {
                    self.mounts.push((path.into(), node.at.clone()));
                }
                Ok(())
            }
            "boot_device" | "grub" => {
                let unused =
                    node.entries()?.map(|(key, node)| node.at.warning(format!("`{key}` has no effect")));
                self.out.warnings.extend(unused);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn mode(&mut self, node: &Node) -> Result<i64> {
        let mode = node.integer()?;
        let text = node.text()?;
        if !(0..=0o7777).contains(&mode) {
            return Err(hint(
                node.at.error(format!("{text} is not a valid file mode")),
                "write it like 0644",
            ));
        }
        let as_octal = if text.starts_with('0') { None } else { i64::from_str_radix(text, 8).ok() };
        if as_octal.is_some_and(|octal| is_usual_mode(octal & 0o777)) && !is_usual_mode(mode) {
            let warning = node.at.warning(format!("the mode {text} is decimal, and means 0{mode:o}"));
            self.out.warnings.push(hint(warning, format!("write 0{text}")));
        }
        Ok(mode)
    }

    fn too_new(&mut self, key: &str, node: &Node, since: u32) {
        let first = VERSIONS.iter().find(|(variant, _, minor)| *variant == self.variant && *minor >= since);
        let advice = first.map(|(_, version, _)| format!("set `version: {version}` or later"));
        let warning = node.at.warning(format!("`{key}` has no effect in this version of `{}`", self.variant));
        self.out.warnings.push(hint(warning, advice.unwrap_or_default()));
    }
}
