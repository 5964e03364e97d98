//! Implements `docker secret` and `docker config`, which are almost identical.

use std::io::Read;
use std::path::Path;

use base64::Engine as _;
use quiet_stdout::say;
use serde_json::{Value, json};

use super::Takes::{AtLeast, Exactly, Nothing};
use super::{Subcommand, filter, format, format_of_objects, quiet, subcommand};
use crate::config::pairs;
use crate::display::{ago, labels, text, unix};
use crate::flags::{Options, list, one};
use crate::format::{Headers, Row, listing};
use crate::http::{Body, CliError, Client, escape, reason};
use crate::life::each;
use crate::lists::filters;
use crate::objects::look;

/// The maximum number of bytes to read from a secret, config or stack file. This is more than a swarm accepts.
const MAX_FILE: u64 = 4 << 20;
const HEADERS: Headers = &[
    ("ID", "ID"),
    ("Name", "NAME"),
    ("Driver", "DRIVER"),
    ("CreatedAt", "CREATED"),
    ("UpdatedAt", "UPDATED"),
    ("Labels", "LABELS"),
];

macro_rules! group {
    ($kind:literal, $names:literal) => {{
        let create_flags = vec![list("label", Some('l'), "Label"), one("template-driver", None, "golang")];
        let list_flags = vec![filter(), format(), quiet("Only display IDs")];
        [
            subcommand(
                concat!($kind, " create"),
                "Create one from a file or stdin",
                "NAME FILE|-",
                Exactly(2),
                create_flags,
                |c, o| create($kind, c, o),
            ),
            subcommand(
                concat!($kind, " inspect"),
                "Display details",
                $names,
                AtLeast(1),
                vec![format_of_objects()],
                |c, o| inspect($kind, c, o),
            ),
            subcommand(concat!($kind, " ls"), "List them", "", Nothing, list_flags, |c, o| ls($kind, c, o)),
            subcommand(concat!($kind, " rm"), "Remove one or more", $names, AtLeast(1), vec![], |c, o| {
                Ok(remove($kind, c, o))
            }),
        ]
    }};
}

pub(super) fn subcommands() -> impl Iterator<Item = Subcommand> {
    group!("secret", "SECRET [SECRET...]").into_iter().chain(group!("config", "CONFIG [CONFIG...]"))
}

/// The bytes of a file, or of stdin for `-`.
pub(super) fn read(path: &Path) -> Result<Vec<u8>, CliError> {
    let failed = |why: String| CliError::Usage(format!("could not read {}: {why}", path.display()));
    let source: Box<dyn Read> = match path.to_str() {
        Some("-") => Box::new(std::io::stdin()),
        _ => Box::new(std::fs::File::open(path).map_err(|error| failed(reason(&error)))?),
    };
    let mut bytes = Vec::new();
    source.take(MAX_FILE + 1).read_to_end(&mut bytes).map_err(|error| failed(reason(&error)))?;
    match bytes.len() as u64 {
        0 => Err(failed("it is empty".into())),
        1..=MAX_FILE => Ok(bytes),
        _ => Err(failed(format!("it is larger than {} MiB", MAX_FILE >> 20))),
    }
}

/// Reads a file, or stdin for `-`, and encodes it for a spec's `Data`.
pub(super) fn data(path: &Path) -> Result<Value, CliError> {
    Ok(base64::engine::general_purpose::STANDARD.encode(read(path)?).into())
}

fn create(kind: &str, client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let data = data(options.arg(1).as_ref())?;
    let mut spec = json!({ "Name": options.arg(0), "Labels": pairs(&options.many("label")), "Data": data });
    if options.is_given("template-driver") {
        spec["Templating"]["Name"] = options.text("template-driver").into();
    }
    let created = client.json("POST", &format!("/{kind}s/create"), Body::Json(&spec))?;
    say!("{}", text(&created["ID"]));
    Ok(0)
}

fn inspect(kind: &str, client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    look(options, |name| client.get(&format!("/{kind}s/{}", escape(name))))
}

fn ls(kind: &str, client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let mut listed = client.list(&format!("/{kind}s?filters={}", filters(options, "filter", &[])?))?;
    listed.sort_by_key(|object| crate::display::natural(&text(&object["Spec"]["Name"])));
    let row = |object: &Value| {
        let spec = &object["Spec"];
        let since = |key: &str| ago(unix(&text(&object[key])));
        let fields = json!({
            "ID": object["ID"], "Name": spec["Name"], "Driver": text(&spec["Driver"]["Name"]),
            "CreatedAt": since("CreatedAt"), "UpdatedAt": since("UpdatedAt"), "Labels": labels(&spec["Labels"]),
        });
        Row { fields, labels: spec["Labels"].clone() }
    };
    let driver = if kind == "secret" { "{{.Driver}}\t" } else { "" };
    let columns = ["{{.ID}}\t{{.Name}}\t", driver, "{{.CreatedAt}}\t{{.UpdatedAt}}"].concat();
    listing(&listed.iter().map(row).collect::<Vec<_>>(), options, &columns, HEADERS)
}

/// Removes the named secrets, configs or services.
pub(super) fn remove(kind: &str, client: &Client, options: &Options<'_>) -> u8 {
    each(options, |name| {
        client.send("DELETE", &format!("/{kind}s/{}", escape(name)), Body::None)?;
        say!("{name}");
        Ok(())
    })
}
