//! Serves the page's static files. The JavaScript modules are concatenated into one script and the style sheets into
//! one file, without a build step.
//!
//! For that to work, each module must begin with its imports, must not rename an import, and must not share a top-level
//! name with another module. If `DASHBOARD_PAGE` is set, a debug build reads the files from that directory at each
//! request.

use std::io::Read as _;
use std::path::Path;

use flate2::Compression;
use flate2::read::GzEncoder;
use http::{HeaderMap, HeaderValue, StatusCode, header};

use crate::reply::{self, Reply};

struct Asset {
    path: &'static str,
    content_type: &'static str,
    /// The name and text of each source file, with dependencies first.
    sources: &'static [(&'static str, &'static str)],
}

macro_rules! sources {
    ($($name:literal),*) => { &[$(($name, include_str!(concat!("../page/", $name)))),*] };
}

const ASSETS: [Asset; 4] = [
    Asset { path: "", content_type: "text/html; charset=utf-8", sources: sources!["index.html"] },
    Asset { path: "icon.svg", content_type: "image/svg+xml", sources: sources!["icon.svg"] },
    Asset {
        path: "page.css",
        content_type: "text/css; charset=utf-8",
        sources: sources!["base.css", "views.css", "panel.css"],
    },
    Asset {
        path: "page.js",
        content_type: "text/javascript; charset=utf-8",
        sources: sources![
            "dom.js",
            "format.js",
            "api.js",
            "route.js",
            "model.js",
            "widgets.js",
            "commands.js",
            "usage.js",
            "table.js",
            "lists.js",
            "overview.js",
            "store.js",
            "audit.js",
            "log.js",
            "panel.js",
            "main.js"
        ],
    },
];

impl Asset {
    fn text(&self) -> String {
        let directory = if cfg!(debug_assertions) { std::env::var_os("DASHBOARD_PAGE") } else { None };
        let mut text = String::new();
        for (name, embedded) in self.sources {
            let edited =
                directory.as_ref().and_then(|it| std::fs::read_to_string(Path::new(it).join(name)).ok());
            text.push_str(after_imports(edited.as_deref().unwrap_or(embedded)));
        }
        text
    }
}

fn after_imports(source: &str) -> &str {
    source
        .rsplit_once("\nimport ")
        .and_then(|(_, rest)| rest.split_once(';'))
        .map_or(source, |(_, rest)| rest)
}

/// The file at a path relative to the page, if there is one.
pub(crate) fn serve(path: &str, request: &HeaderMap) -> Option<Reply> {
    let asset = ASSETS.iter().find(|asset| asset.path == path)?;
    let accepted = request.get(header::ACCEPT_ENCODING).and_then(|it| it.to_str().ok());
    let gzip = accepted.is_some_and(|it| it.contains("gzip"));
    let text = asset.text();
    let tag =
        HeaderValue::try_from(format!("\"{:08x}-{}\"", crc32fast::hash(text.as_bytes()), u8::from(gzip)))
            .ok()?;
    let (status, body) = if request.get(header::IF_NONE_MATCH) == Some(&tag) {
        (StatusCode::NOT_MODIFIED, Vec::new())
    } else {
        (StatusCode::OK, if gzip { compress(&text) } else { text.into_bytes() })
    };
    let mut reply = reply::whole(asset.content_type, body.into());
    *reply.status_mut() = status;
    let headers = reply.headers_mut();
    headers.insert(header::ETAG, tag);
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.extend(gzip.then_some((header::CONTENT_ENCODING, HeaderValue::from_static("gzip"))));
    Some(reply)
}

fn compress(text: &str) -> Vec<u8> {
    let mut compressed = Vec::new();
    GzEncoder::new(text.as_bytes(), Compression::best())
        .read_to_end(&mut compressed)
        .expect("memory is readable");
    compressed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_is_within_its_budget() {
        let bytes: usize = ASSETS.iter().map(|asset| compress(&asset.text()).len()).sum();
        assert!(bytes <= 30_000, "{bytes} bytes");
    }

    #[test]
    fn a_cached_file_is_not_sent_again() {
        let tag = serve("page.js", &HeaderMap::new()).unwrap().headers()[header::ETAG].clone();
        let request = HeaderMap::from_iter([(header::IF_NONE_MATCH, tag)]);
        assert_eq!(serve("page.js", &request).unwrap().status(), 304);
        assert_eq!(serve("page.css", &request).unwrap().status(), 200);
    }
}
