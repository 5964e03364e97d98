//! Splits a MIME archive (RFC 2045 and 2046) into its decoded parts. cloud-init, Terraform and providers use such
//! archives to put several files into one piece of user data.

use crate::MAX_SIZE;
use crate::content::{base64, gunzip, is_gzip};
use crate::yaml::{Place, Result};

const MAX_DEPTH: usize = 8;
const MAX_PARTS: usize = 100;

/// A part that is not an archive itself.
pub(crate) struct Part {
    /// The part's file name in backticks, or else its number.
    pub(crate) name: String,
    /// The declared media type, in lower case.
    pub(crate) kind: String,
    /// The value of the header `Merge-Type`.
    pub(crate) merge_type: Option<String>,
    pub(crate) content: Vec<u8>,
    /// The position of the part's first header.
    pub(crate) at: Place,
    /// The number of the archive's lines before the content, unless the content was encoded.
    pub(crate) lines_before: Option<u32>,
    /// Whether the archive ends with this part and without its closing boundary.
    pub(crate) is_open: bool,
}

/// Returns whether the data begins with the headers of a MIME message.
pub(crate) fn is_archive(source: &[u8]) -> bool {
    let lines = source.split_inclusive(|byte| *byte == b'\n').take(100);
    let is_named = |headers: Headers| headers.get("content-type").or(headers.get("mime-version")).is_some();
    Headers::read(&Vec::from_iter(lines)).is_some_and(is_named)
}

/// Returns the parts of an archive in their order, including those of nested archives.
pub(crate) fn parts(source: &[u8]) -> Result<Vec<Part>> {
    let lines: Vec<_> = source.split_inclusive(|byte| *byte == b'\n').collect();
    let mut parts = Vec::new();
    collect(&lines, 0, 0, &mut parts)?;
    Ok(parts)
}

/// Adds the parts of the message in `lines`, which come after `skipped` lines of the archive.
fn collect(lines: &[&[u8]], skipped: usize, depth: usize, parts: &mut Vec<Part>) -> Result<()> {
    let number = |lines: usize| u32::try_from(lines).unwrap_or(u32::MAX);
    let at = Place { line: number(skipped + 1), column: 1, path: String::new() };
    if depth > MAX_DEPTH || parts.len() >= MAX_PARTS {
        return Err(at.error(format!("an archive has at most {MAX_PARTS} parts and {MAX_DEPTH} levels")));
    }
    // Like cloud-init, take a part without headers as plain text.
    let headers = Headers::read(lines).unwrap_or_default();
    let body = &lines[headers.lines..];
    let skipped = skipped + headers.lines;
    let declared = headers.get("content-type").unwrap_or("text/plain");
    let kind = declared.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    if kind.starts_with("multipart/") {
        let boundary =
            parameter(declared, "boundary").ok_or_else(|| at.error("the archive names no boundary"))?;
        let sections = sections(body, &boundary);
        let is_open = sections.last().is_some_and(|last| last.end == body.len());
        if sections.is_empty() {
            return Err(at.error(format!("the archive has no line `--{boundary}`")));
        }
        for section in sections {
            collect(&body[section.clone()], skipped + section.start, depth + 1, parts)?;
        }
        if let Some(last) = parts.last_mut() {
            last.is_open |= is_open;
        }
        return Ok(());
    }
    let file = headers.get("content-disposition").and_then(|value| parameter(value, "filename"));
    let name =
        file.map_or_else(|| (parts.len() + 1).to_string(), |file| format!("`{}`", file.escape_debug()));
    let at = Place { path: format!("part {name}"), ..at };
    let raw = body.concat();
    // The line break before a boundary belongs to the boundary.
    let cut = if depth > 0 { raw.strip_suffix(b"\r\n").or(raw.strip_suffix(b"\n")) } else { None };
    let raw = cut.unwrap_or(&raw);
    let encoding = headers.get("content-transfer-encoding").unwrap_or("7bit").to_ascii_lowercase();
    let mut content = match encoding.as_str() {
        "7bit" | "8bit" | "binary" => raw.to_vec(),
        "base64" => base64(raw, &at)?,
        "quoted-printable" => quoted_printable(raw),
        other => return Err(at.error(format!("the encoding `{other}` is not supported"))),
    };
    if is_gzip(&content) {
        content = gunzip(&content, &at)?;
    }
    if content.len() + parts.iter().map(|part| part.content.len()).sum::<usize>() > MAX_SIZE {
        return Err(at.error(format!("the archive expands to more than {} MiB", MAX_SIZE >> 20)));
    }
    let lines_before = (content == raw).then(|| number(skipped));
    let merge_type = headers.get("merge-type").or(headers.get("x-merge-type")).map(str::to_owned);
    parts.push(Part { name, kind, merge_type, content, at, lines_before, is_open: false });
    Ok(())
}

/// Returns the ranges of lines between the boundaries. The closing boundary is often missing in archives that were
/// written by hand, and cloud-init accepts those.
fn sections(body: &[&[u8]], boundary: &str) -> Vec<std::ops::Range<usize>> {
    let opening = format!("--{boundary}");
    let mut sections = Vec::new();
    let mut start = None;
    for (index, line) in body.iter().enumerate() {
        let Some(rest @ (b"" | b"--")) = line.trim_ascii_end().strip_prefix(opening.as_bytes()) else {
            continue;
        };
        sections.extend(start.replace(index + 1).map(|start| start..index));
        if !rest.is_empty() {
            return sections;
        }
    }
    sections.extend(start.map(|start| start..body.len()));
    sections
}

#[derive(Default)]
struct Headers {
    /// Each header's name in lower case, and its unfolded value.
    fields: Vec<(String, String)>,
    /// The number of lines that the headers take, with the blank line after them.
    lines: usize,
}

impl Headers {
    /// Reads the headers at the start of a message. Returns `None` if the first line is neither a header nor blank.
    fn read(lines: &[&[u8]]) -> Option<Self> {
        let mut headers = Self::default();
        for line in lines {
            let line = String::from_utf8_lossy(line);
            let is_name = |name: &str| name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-');
            if line.trim().is_empty() {
                headers.lines += 1;
                break;
            } else if let (true, Some((_, value))) =
                (line.starts_with([' ', '\t']), headers.fields.last_mut())
            {
                *value += line.trim_end();
            } else if let Some((name, value)) = line.split_once(':').filter(|(name, _)| is_name(name)) {
                headers.fields.push((name.to_ascii_lowercase(), value.trim().to_owned()));
            } else if headers.lines > 0 || !line.starts_with("From ") {
                // Python's `email` may begin an archive with the `From` line of a mailbox.
                break;
            }
            headers.lines += 1;
        }
        (headers.lines > 0).then_some(headers)
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.fields.iter().find(|(own, _)| own == name).map(|(_, value)| value.trim())
    }
}

/// Returns a parameter of a header's value, such as the boundary of `multipart/mixed; boundary="a=b"`.
fn parameter(value: &str, name: &str) -> Option<String> {
    let mut is_quoted = false;
    let is_separator = |it: char| {
        is_quoted ^= it == '"';
        it == ';' && !is_quoted
    };
    let mut parameters = value.split(is_separator).filter_map(|it| it.split_once('='));
    let (_, found) = parameters.find(|(key, _)| key.trim().eq_ignore_ascii_case(name))?;
    Some(found.trim().trim_matches('"').to_owned())
}

fn quoted_printable(mut rest: &[u8]) -> Vec<u8> {
    let digit = |byte: u8| char::from(byte).to_digit(16).and_then(|it| u8::try_from(it).ok());
    let mut plain = Vec::new();
    loop {
        rest = match rest {
            [] => return plain,
            [b'=', b'\n', after @ ..] | [b'=', b'\r', b'\n', after @ ..] => after,
            [b'=', high, low, after @ ..] if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() => {
                plain.extend(digit(*high).zip(digit(*low)).map(|(high, low)| high << 4 | low));
                after
            }
            [byte, after @ ..] => {
                plain.push(*byte);
                after
            }
        };
    }
}
