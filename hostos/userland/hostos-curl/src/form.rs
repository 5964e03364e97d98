//! `-F` and `--form-string`: a body of the type `multipart/form-data`.

use std::hash::{BuildHasher as _, RandomState};
use std::path::Path;

use crate::error::CurlError;
use crate::request::read;

/// The content types that curl derives from file names.
const TYPES: [(&str, &str); 10] = [
    (".gif", "image/gif"),
    (".jpg", "image/jpeg"),
    (".jpeg", "image/jpeg"),
    (".png", "image/png"),
    (".svg", "image/svg+xml"),
    (".txt", "text/plain"),
    (".htm", "text/html"),
    (".html", "text/html"),
    (".pdf", "application/pdf"),
    (".xml", "application/xml"),
];

/// One field of a form.
#[derive(Clone, Debug)]
pub(crate) struct Field {
    name: String,
    /// The text itself, or the path of a file.
    content: String,
    is_path: bool,
    file_name: Option<String>,
    media_type: Option<String>,
}

impl Field {
    /// Parses `NAME=TEXT`, taking the text literally.
    pub(crate) fn literal(text: &str) -> Result<Self, String> {
        let (name, content) = text.split_once('=').ok_or("expected NAME=CONTENT")?;
        Ok(Self {
            name: name.into(),
            content: content.into(),
            is_path: false,
            file_name: None,
            media_type: None,
        })
    }

    /// Parses `NAME=TEXT`, `NAME=@FILE` or `NAME=<FILE`, optionally followed by `;type=` and `;filename=`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let field = Self::literal(text)?;
        let path = field.content.strip_prefix(['@', '<']);
        let (content, mut rest) = word(path.unwrap_or(&field.content));
        let last = || content.rsplit('/').next().unwrap_or_default().to_owned();
        let mut file_name = field.content.starts_with('@').then(last);
        let mut media_type = None::<String>;
        while let Some(parameter) = rest.strip_prefix(';') {
            let (key, value) = parameter.trim_start().split_once('=').unwrap_or((parameter, ""));
            let (value, after) = word(value);
            match (key, &mut media_type) {
                ("type", _) => media_type = Some(value),
                ("filename", _) => file_name = Some(value),
                ("charset", Some(media_type)) => media_type.push_str(&format!(";charset={value}")),
                _ => return Err(format!("`;{key}` is not supported; --form-string sends a `;` as it is")),
            }
            rest = after;
        }
        Ok(Self { name: field.name.clone(), content, is_path: path.is_some(), file_name, media_type })
    }

    fn head(&self) -> String {
        let quoted = |name: &str| name.replace('"', "%22").replace('\r', "%0D").replace('\n', "%0A");
        let mut head = format!("Content-Disposition: form-data; name=\"{}\"", quoted(&self.name));
        let mut media_type = self.media_type.as_deref();
        if let Some(name) = &self.file_name {
            head.push_str(&format!("; filename=\"{}\"", quoted(name)));
            let known = TYPES.iter().find(|(end, _)| name.to_ascii_lowercase().ends_with(end));
            let fallback = (self.is_path && self.content != "-").then_some("application/octet-stream");
            media_type = media_type.or(known.map(|(_, known)| *known)).or(fallback);
        }
        head + &media_type.map(|it| format!("\r\nContent-Type: {it}")).unwrap_or_default()
    }
}

/// Splits off a word that is double-quoted or ends at a semicolon. Returns the word and the remaining text.
fn word(text: &str) -> (String, &str) {
    if let Some(inner) = text.strip_prefix('"') {
        let mut word = String::new();
        let mut characters = inner.chars();
        while let Some(character) = characters.next() {
            match character {
                '"' if characters.as_str().is_empty() || characters.as_str().starts_with(';') => {
                    return (word, characters.as_str());
                }
                '\\' if characters.as_str().starts_with(['"', '\\']) => word.extend(characters.next()),
                other => word.push(other),
            }
        }
    }
    let (word, rest) = text.split_at(text.find(';').unwrap_or(text.len()));
    (word.trim().to_owned(), rest)
}

/// Encodes a form. Returns the value of `Content-Type` and the body.
pub(crate) fn encode(fields: &[Field]) -> Result<(String, Vec<u8>), CurlError> {
    let boundary = format!("{}{:016x}", "-".repeat(24), RandomState::new().hash_one(0));
    let mut body = Vec::new();
    for field in fields {
        body.extend(format!("--{boundary}\r\n{}\r\n\r\n", field.head()).into_bytes());
        body.extend(if field.is_path {
            read(Path::new(&field.content))?
        } else {
            field.content.clone().into_bytes()
        });
        body.extend(b"\r\n");
    }
    body.extend(format!("--{boundary}--\r\n").into_bytes());
    Ok((format!("multipart/form-data; boundary={boundary}"), body))
}
