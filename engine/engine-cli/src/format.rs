//! Implements `--format`, which prints tables, Go templates or JSON.

use go_template::{Missing, Template, TemplateError};
use quiet_stdout::{put, say};
use serde_json::{Map, Value, json};

use crate::flags::Options;
use crate::http::CliError;

/// The column header for each field that a row may have.
pub(crate) type Headers = &'static [(&'static str, &'static str)];

/// The displayable fields of one object.
pub(crate) struct Row {
    pub(crate) fields: Value,
    /// The labels that `{{.Label "x"}}` looks up.
    pub(crate) labels: Value,
}

/// Returns the value of `--format`. An invalid template is rejected before any request is sent.
pub(crate) fn requested(options: &Options<'_>) -> Result<String, CliError> {
    let format = options.text("format");
    parse(format.strip_prefix("table").unwrap_or(&format))?;
    Ok(format)
}

/// Prints rows according to `format`. `columns` is the template of the default table.
pub(crate) fn rows(rows: &[Row], format: &str, columns: &str, headers: Headers) -> Result<(), CliError> {
    put!("{}", lines(rows, format, columns, headers)?);
    Ok(())
}

/// Prints rows according to a subcommand's `--format` and, if it has one, `--quiet`.
pub(crate) fn listing(
    table: &[Row],
    options: &Options<'_>,
    columns: &str,
    headers: Headers,
) -> Result<u8, CliError> {
    let format = if options.is_set("quiet")? { "{{.ID}}".to_owned() } else { requested(options)? };
    rows(table, &format, columns, headers).map(|()| 0)
}

/// Formats rows as text, with a newline after each line.
pub(crate) fn lines(rows: &[Row], format: &str, columns: &str, headers: Headers) -> Result<String, CliError> {
    let format = format.replace("\\t", "\t").replace("\\n", "\n");
    let (is_table, template) = match format.strip_prefix("table") {
        _ if format.is_empty() => (true, columns),
        Some(rest) if rest.trim().is_empty() => (true, columns),
        Some(rest) if rest.starts_with([' ', '\t']) => (true, rest.trim()),
        _ if format == "json" => (false, "{{json .}}"),
        _ => (false, format.as_str()),
    };
    let template_text = template;
    let template = parse(template)?;
    let lines = rows
        .iter()
        .map(|row| template.fill_with(&row.fields, Missing::Error, &json!({ "Label": row.labels })));
    let lines = lines.collect::<Result<Vec<_>, _>>().map_err(unfilled)?;
    if !is_table {
        // When a whole row is printed as JSON, escape the HTML characters `&`, `<` and `>`.
        let whole = template_text.trim() == "{{json .}}";
        let lines = lines.into_iter().map(|line| if whole { for_html(&line) } else { line });
        return Ok(lines.map(|line| format!("{line}\n")).collect());
    }
    let names: Map<String, Value> =
        headers.iter().map(|(key, name)| ((*key).to_owned(), json!(name))).collect();
    let head = template
        .fill_with(&Value::Object(names), Missing::NoValue, &json!({ "Label": {} }))
        .map_err(unfilled)?;
    let cells = |line: &str| line.split('\t').map(str::to_owned).collect();
    let mut table: Vec<Vec<String>> = vec![cells(&head)];
    table.extend(lines.iter().map(|line| cells(line)));
    Ok(aligned(&table, 10))
}

fn for_html(json: &str) -> String {
    json.replace('&', "\\u0026").replace('<', "\\u003c").replace('>', "\\u003e")
}

/// Aligns a table. Each column is three characters wider than its widest cell, and at least `least` wide.
pub(crate) fn aligned(table: &[Vec<String>], least: usize) -> String {
    let columns = table.iter().map(Vec::len).max().unwrap_or(0);
    // The last cell of a row does not count towards its column's width.
    let width = |column: usize| {
        let cells =
            table.iter().filter(|row| row.len() > column + 1).map(|row| row[column].chars().count() + 3);
        cells.max().unwrap_or(0).max(least)
    };
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let mut out = String::new();
    for row in table {
        for (cell, width) in row.iter().zip(&widths).take(row.len().saturating_sub(1)) {
            out.push_str(&format!("{cell:<width$}"));
        }
        out.push_str(row.last().map_or("", String::as_str));
        out.push('\n');
    }
    out
}

/// Prints objects as `inspect` does: as a JSON list, or by applying a template to each object.
pub(crate) fn objects(found: &[Value], format: &str) -> Result<(), CliError> {
    match format {
        "" => {
            let mut bytes = Vec::new();
            let pretty = serde_json::ser::PrettyFormatter::with_indent(b"    ");
            let mut serializer = serde_json::Serializer::with_formatter(&mut bytes, pretty);
            serde::Serialize::serialize(found, &mut serializer)
                .map_err(|error| CliError::Usage(format!("the answer does not print: {error}")))?;
            say!("{}", String::from_utf8_lossy(&bytes));
        }
        "json" => say!("{}", Value::from(found)),
        _ => {
            let template = parse(format)?;
            for object in found {
                say!("{}", one(&template, object)?);
            }
        }
    }
    Ok(())
}

/// Prints one object by a template or as JSON.
pub(crate) fn object(object: &Value, format: &str) -> Result<(), CliError> {
    say!("{}", filled(object, format)?);
    Ok(())
}

/// Formats one object by a template or as JSON, without a trailing newline.
pub(crate) fn filled(object: &Value, format: &str) -> Result<String, CliError> {
    match format {
        "json" => Ok(object.to_string()),
        _ => one(&parse(format)?, object),
    }
}

fn one(template: &Template, object: &Value) -> Result<String, CliError> {
    template.fill(object, Missing::Error).map_err(unfilled)
}

fn parse(template: &str) -> Result<Template, CliError> {
    Template::parse(template).map_err(unfilled)
}

fn unfilled(error: TemplateError) -> CliError {
    match error {
        TemplateError::Parse(reason) if reason == TemplateError::UNCLOSED_ACTION => {
            CliError::Template { reason: "unclosed action".into(), doing: "parse" }
        }
        TemplateError::Parse(reason) => CliError::Template { reason, doing: "parse" },
        TemplateError::Fill(reason) => CliError::Template { reason, doing: "execute" },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_go_makes_them() {
        let table = [vec!["ID", "A LONG HEADER", "NAME"], vec!["123456789012", "x", "y"]];
        let table: Vec<Vec<String>> =
            table.iter().map(|row| row.iter().map(|c| (*c).to_owned()).collect()).collect();
        assert_eq!(
            aligned(&table, 10),
            "ID             A LONG HEADER   NAME\n123456789012   x               y\n"
        );
        assert_eq!(aligned(&[vec!["a".into(), "b".into()]], 10), "a         b\n");
    }
}
