//! `docker search`: searches a registry's index.

use serde_json::{Value, json};

use crate::auth;
use crate::display::{ellipsis, text};
use crate::flags::Options;
use crate::format::{self, Headers, Row};
use crate::http::{Body, CliError, Client, escape};
use crate::lists::filters;

const HEADERS: Headers =
    &[("Name", "NAME"), ("Description", "DESCRIPTION"), ("StarCount", "STARS"), ("IsOfficial", "OFFICIAL")];
const COLUMNS: &str = "{{.Name}}\t{{.Description}}\t{{.StarCount}}\t{{.IsOfficial}}";
const WIDEST: usize = 45;

pub(crate) fn search(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let format = format::requested(options)?;
    let limit = options.number("limit")?.unwrap_or(0);
    let whole = options.is_set("no-trunc")?;
    let term = options.arg(0);
    let filters = filters(options, "filter", &[])?;
    let mut path = format!("/images/search?term={}&filters={filters}", escape(&term));
    if limit != 0 {
        path.push_str(&format!("&limit={limit}"));
    }
    let answer = client.send_with("GET", &path, &auth::header(&term)?, Body::None)?;
    let found: Value = serde_json::from_slice(&answer.bytes()?).unwrap_or_default();
    // Except in JSON output, true is shown as `[OK]`.
    let is_json = matches!(format.trim(), "json" | "{{json .}}");
    let row = |one: &Value| {
        let official = one["is_official"] == true;
        let description = text(&one["description"]).replace(['\n', '\r'], " ");
        Row {
            fields: json!({
                "Name": one["name"],
                "Description": if whole { description } else { ellipsis(&description, WIDEST) },
                "StarCount": one["star_count"].to_string(),
                "IsOfficial": match (is_json, official) {
                    (true, official) => official.to_string(),
                    (false, true) => "[OK]".into(),
                    (false, false) => String::new(),
                },
            }),
            labels: Value::Null,
        }
    };
    let rows: Vec<Row> = found.as_array().into_iter().flatten().map(row).collect();
    format::rows(&rows, &format, COLUMNS, HEADERS)?;
    Ok(0)
}
