//! Translates the key `write_files`.

use serde_json::json;

use super::{append, check_keys, flag};
use crate::content::{base64, gunzip, is_gzip, is_usual_mode};
use crate::output::{FILES, Output};
use crate::yaml::{Node, Result, hint};

/// The supported keys. `defer` needs no handling, because users are always created before files.
const KEYS: [&str; 8] = ["path", "content", "encoding", "owner", "permissions", "append", "defer", "source"];

pub(super) fn add(out: &mut Output, entry: &Node) -> Result<()> {
    check_keys(out, entry, &KEYS)?;
    let path = entry.require("path")?;
    // A relative path is resolved against `/`, which is cloud-init's working directory.
    let parts: Vec<_> = path.text()?.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    let name = format!("/{}", parts.join("/"));
    let content = entry.get("content").map(|content| decode(content, entry.get("encoding"))).transpose()?;
    let file = if flag(entry, "append")? {
        append(out, &name, &[], &entry.at)
    } else {
        out.push(FILES, json!({ "path": name, "mode": 0o644, "overwrite": true }), &entry.at)
    };
    out.set(&format!("{file}.path"), name, &path.at);
    let resource = match out.get(&format!("{file}.append")).and_then(|parts| parts.as_array()) {
        Some(parts) => format!("{file}.append.{}", parts.len() - 1),
        None => format!("{file}.contents"),
    };
    let (bytes, is_packed) = content.unwrap_or_default();
    if let Some(source) = entry.get("source") {
        check_keys(out, source, &["uri"])?;
        let uri = source.require("uri")?;
        out.set(&format!("{resource}.source"), uri.text()?, &uri.at);
        let unused = entry.get("content").map(|it| it.at.warning("`content` has no effect next to `source`"));
        out.warnings.extend(unused);
    } else {
        if is_packed {
            out.set(&format!("{resource}.compression"), "gzip", &entry.at);
        }
        out.embed(&resource, &bytes, &entry.at);
    }
    if let Some(permissions) = entry.get("permissions") {
        out.set(&format!("{file}.mode"), mode(permissions)?, &permissions.at);
    }
    if let Some(owner) = entry.get("owner") {
        let names = ["user", "group"].into_iter().zip(owner.text()?.splitn(2, ':'));
        for (key, name) in names.filter(|(_, name)| !name.is_empty()) {
            let value =
                name.parse::<u32>().map_or_else(|_| json!({ "name": name }), |id| json!({ "id": id }));
            out.set(&format!("{file}.{key}"), value, &owner.at);
        }
    }
    Ok(())
}

/// Decodes a file's content. Returns the bytes, and whether they are still compressed. Large contents are checked but
/// left compressed.
fn decode(content: &Node, encoding: Option<&Node>) -> Result<(Vec<u8>, bool)> {
    let bytes = content.bytes()?;
    let at = &content.at;
    let Some(encoding) = encoding else { return Ok((bytes, false)) };
    let packed = match encoding.text()?.to_ascii_lowercase().as_str() {
        "" | "text/plain" => return Ok((bytes, false)),
        "b64" | "base64" => return Ok((base64(&bytes, at)?, false)),
        "gz" | "gzip" => bytes,
        "gz+b64" | "gz+base64" | "gzip+b64" | "gzip+base64" if is_gzip(&bytes) => bytes,
        "gz+b64" | "gz+base64" | "gzip+b64" | "gzip+base64" => base64(&bytes, at)?,
        other => {
            let error = encoding.at.error(format!("`{other}` is not a valid encoding"));
            return Err(hint(error, "use `base64`, `gzip` or `gzip+base64`"));
        }
    };
    let plain = gunzip(&packed, at)?;
    Ok(if plain.len() > 64 << 10 { (packed, true) } else { (plain, false) })
}

/// Parses a file mode, normally as octal. YAML generators, however, write modes in decimal, such as 420 for 0644. So if
/// a number is a usual mode in decimal but not in octal, it is read as decimal.
fn mode(node: &Node) -> Result<i64> {
    let text = node.text()?;
    let octal = i64::from_str_radix(text.trim_start_matches("0o"), 8).ok();
    let decimal =
        node.integer().ok().filter(|mode| is_usual_mode(*mode) && !octal.is_some_and(is_usual_mode));
    decimal.or(octal).filter(|mode| (0..=0o7777).contains(mode)).ok_or_else(|| {
        hint(node.at.error(format!("{text} is not a valid file mode")), "write it like '0644'")
    })
}
