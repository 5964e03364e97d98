//! Generates the `.mount` or `.swap` unit for a filesystem that sets `with_mount_unit`.

use serde_json::Value;
use unit_file::escape_path;

use crate::output::{Output, UNITS};
use crate::yaml::{Place, Result};

/// Adds the unit for the filesystem at `path`. The config's own settings for that unit take precedence.
pub(super) fn add(out: &mut Output, path: &str, at: &Place) -> Result<()> {
    let filesystem = out.get(path).cloned().unwrap_or_default();
    let required = |key: &str| {
        let value = filesystem[key].as_str().filter(|value| !value.is_empty() && *value != "none");
        value.ok_or_else(|| at.error(format!("`with_mount_unit` needs the filesystem's `{key}`")))
    };
    let device = required("device")?;
    let format = required("format")?;
    let options: Vec<_> =
        filesystem["mountOptions"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    let options =
        if options.is_empty() { String::new() } else { format!("Options={}\n", literal(&options.join(","))) };
    let escaped = escape_path(device);
    let what = literal(device);
    let (name, contents) = if format == "swap" {
        (
            format!("{escaped}.swap"),
            format!("[Swap]\nWhat={what}\n{options}\n[Install]\nRequiredBy=swap.target\n"),
        )
    } else {
        let directory = required("path")?;
        let contents = format!(
            "[Unit]\nRequires=systemd-fsck@{escaped}.service\nAfter=systemd-fsck@{escaped}.service\n\n\
             [Mount]\nWhere={}\nWhat={what}\nType={format}\n{options}\n[Install]\nRequiredBy=local-fs.target\n",
            literal(directory)
        );
        (format!("{}.mount", escape_path(directory)), contents)
    };
    let unit = out.entry(UNITS, "name", &name, at);
    out.set_default(&format!("{unit}.contents"), contents, at);
    out.set_default(&format!("{unit}.enabled"), true, at);
    Ok(())
}

/// Escapes `%`, which begins a specifier in a unit.
fn literal(text: &str) -> String {
    text.replace('%', "%%")
}
