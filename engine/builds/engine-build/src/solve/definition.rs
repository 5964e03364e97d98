//! Fetches the inputs of a build: its Dockerfile, its ignore file and its contexts.

use std::io::{self, Read};
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;

use engine_image::{dirfd, overlay};

use super::report::Running;
use super::{
    Directory, Filter, Location, Progress, ProgressSink, Request, Runner, SolveError, Source, Tree, blocking,
};
use crate::Ignore;
use crate::dockerfile::document::{Document, SyntaxError};
use crate::dockerfile::{ParseError, lines, spelling};
use crate::plan::translate;

const LARGEST_FILE: usize = 8 << 20;
const IGNORE_FILE: &str = ".dockerignore";

/// A Dockerfile and where it came from.
pub(super) struct Definition {
    pub document: Document,
    pub file: SourceFile,
    /// The main context. If it was given as a URL, it has already been downloaded.
    pub context: Source,
    /// `NAME.dockerignore`, which replaces the context's ignore file.
    pub own_ignore: Option<Vec<u8>>,
}

pub(super) struct SourceFile {
    name: String,
    text: Arc<str>,
}

impl SourceFile {
    pub(super) fn error(
        &self,
        message: String,
        lines: Option<&std::ops::RangeInclusive<usize>>,
    ) -> SolveError {
        let locate = |lines: &std::ops::RangeInclusive<usize>| Location {
            filename: self.name.clone(),
            text: self.text.clone(),
            lines: lines.clone(),
        };
        SolveError { message, location: lines.map(locate) }
    }

    fn parse(&self) -> Result<Document, SolveError> {
        if let Some((frontend, line)) = lines::syntax(&self.text) {
            translate::check_frontend(frontend)
                .map_err(|message| self.error(message, Some(&(line..=line))))?;
        }
        // Check for an unterminated here-document first, because the parser would read its lines as instructions.
        if let Some(lines) = lines::unterminated(&self.text) {
            return Err(self.error("unterminated heredoc".into(), Some(&lines)));
        }
        Document::parse(&self.text).map_err(|SyntaxError { error, lines }| {
            let message = match error {
                ParseError::Line { line, reason } => {
                    format!("dockerfile parse error on line {line}: {}", spelling::with_suggestion(reason))
                }
                ParseError::Whole(reason) | ParseError::Other(reason) => reason,
            };
            self.error(message, lines.as_ref())
        })
    }
}

impl Definition {
    pub(super) async fn load(
        runner: &Runner,
        request: &Request,
        progress: &ProgressSink,
    ) -> Result<Self, SolveError> {
        let argument =
            request.options.build_args.get("BUILDKIT_CONTEXT_KEEP_GIT_DIR").and_then(Option::as_deref);
        let keeps_git_dir =
            argument.is_some_and(|it| matches!(it.to_lowercase().as_str(), "1" | "t" | "true"));
        let context = match &request.context {
            Source::Url(url) => Source::Directory(download(runner, url, keeps_git_dir, progress).await?),
            other => other.clone(),
        };
        let home = request.dockerfile_directory.clone().map_or_else(|| context.clone(), Source::Local);
        let name = match &home {
            Source::Directory(directory) if directory.is_lone_dockerfile() => "Dockerfile",
            _ => request.options.dockerfile.as_str(),
        };
        let mut paths = vec![name.to_owned(), format!("{name}{IGNORE_FILE}")];
        if Path::new(name).file_name() == Some("Dockerfile".as_ref()) {
            paths.push(Path::new(name).with_file_name("dockerfile").display().to_string());
        }
        let running = Running::start(progress, format!("[internal] load build definition from {name}"));
        let vertex = running.digest();
        let mut files = read(runner, &home, paths, "dockerfile", running).await?.into_iter();
        let exact = files.next().flatten();
        let own_ignore = files.next().flatten();
        let lower_case = files.next().flatten();
        let bytes = exact.or(lower_case);
        let bytes = bytes
            .ok_or_else(|| format!("failed to read dockerfile: open {name}: no such file or directory"))?;
        if bytes.is_empty() {
            return Err("the Dockerfile cannot be empty".to_owned().into());
        }
        let text =
            crate::text::decode(&bytes).map_err(|reason| format!("failed to read dockerfile: {reason}"))?;
        let file = SourceFile { name: name.to_owned(), text: text.into() };
        let document = file.parse()?;
        if !document.warnings.is_empty() {
            progress(Progress::Warning {
                vertex,
                message: "NoEmptyContinuation: Empty continuation line".into(),
                location: None,
            });
        }
        Ok(Self { document, file, context: narrowed(context, &request.context_subdirectory)?, own_ignore })
    }
}

fn narrowed(context: Source, subdirectory: &str) -> Result<Source, String> {
    match context {
        _ if subdirectory.is_empty() => Ok(context),
        Source::Directory(whole) => whole
            .subdirectory(subdirectory)
            .map(Source::Directory)
            .map_err(|error| format!("could not open {subdirectory} in the context: {error}")),
        _ => Err("contextsubdir needs a remote context: name the subdirectory as the context".into()),
    }
}

/// Fetches a build context, leaving out the paths that its ignore file excludes. `name` is empty for the main context.
pub(super) async fn fetch_context(
    runner: &Runner,
    name: &str,
    source: &Source,
    own_ignore: Option<&[u8]>,
    follow: Vec<String>,
    progress: &ProgressSink,
) -> Result<Tree, String> {
    let directory = match source {
        Source::Local(directory) => directory,
        Source::Directory(directory) => return Ok(Tree::Directory(directory.clone())),
        Source::Url(url) => return download(runner, url, false, progress).await.map(Tree::Directory),
        Source::Solved(solved) => return Ok(Tree::Layers(solved.snapshot.clone())),
        Source::Image(image) => return Err(format!("the image {image} cannot be the main context")),
    };
    let (label, shown) = match name {
        "" => ("[internal]".to_owned(), "load build context"),
        name => (format!("[context {name}]"), "load from client"),
    };
    let ignore = match own_ignore {
        Some(bytes) => Some(bytes.to_vec()),
        None => {
            let running = Running::start(progress, format!("{label} load {IGNORE_FILE}"));
            read(runner, source, vec![IGNORE_FILE.into()], "context", running).await?.pop().flatten()
        }
    };
    let ignore = Ignore::read(&ignore.unwrap_or_default())
        .map_err(|reason| format!("failed to parse {IGNORE_FILE}: {reason}"))?;
    let running = Running::start(progress, format!("{label} {shown}"));
    let transfer = running.transfer("transferring context:");
    let filter = Filter { exclude: ignore.lines(), follow };
    let fetched = runner.client.fetch(directory, &filter, &|bytes| transfer.advance(bytes, 0)).await;
    drop(transfer);
    running.finish(fetched).map(Tree::Directory)
}

/// Reads small files of a context, reporting progress as one vertex.
async fn read(
    runner: &Runner,
    source: &Source,
    paths: Vec<String>,
    what: &str,
    running: Running,
) -> Result<Vec<Option<Vec<u8>>>, String> {
    let transfer = running.transfer(&format!("transferring {what}:"));
    let files = match source {
        Source::Local(directory) => runner.client.read_files(directory, &paths).await,
        Source::Directory(directory) => {
            let directory = directory.clone();
            blocking(move || {
                read_here(&directory, &paths).map_err(|error| format!("failed to read {}: {error}", paths[0]))
            })
            .await
        }
        _ => Err("the Dockerfile must come from the client or from an archive".to_owned()),
    };
    let size: usize = files.iter().flatten().flatten().map(Vec::len).sum();
    transfer.advance(size as u64, 0);
    drop(transfer);
    running.finish(if size > LARGEST_FILE { Err(format!("the {what} is larger than 8 MiB")) } else { files })
}

fn read_here(directory: &Directory, paths: &[String]) -> io::Result<Vec<Option<Vec<u8>>>> {
    let root = overlay::open_directory(directory.path())?;
    let read = |path: &String| {
        let Ok(file) = dirfd::open_file_in(root.as_fd(), Path::new(path)) else { return Ok(None) };
        let mut bytes = Vec::new();
        file.take(LARGEST_FILE as u64 + 1).read_to_end(&mut bytes).map(|_| Some(bytes))
    };
    paths.iter().map(read).collect()
}

/// Downloads a remote build context. `url` names either a git repository or a file on a web server. That file may be an
/// archive or a Dockerfile.
async fn download(
    runner: &Runner,
    url: &str,
    keeps_git_dir: bool,
    progress: &ProgressSink,
) -> Result<Directory, String> {
    if git_fetch::is_context(url) {
        let mut address = git_fetch::Address::parse(url)?;
        if keeps_git_dir {
            address.keep_git_dir(true)?;
        }
        let running = Running::start(progress, format!("[internal] load git source {address}"));
        let files = runner.check_out(&address, &running.events()).await;
        return running.finish(files);
    }
    if !translate::is_http(url) {
        return Err(translate::unknown_context(url));
    }
    let running = Running::start(progress, "[internal] load remote build context");
    let unpacked = async {
        let (directory, name) = runner.download(url, &running.events()).await?;
        let store = runner.store().clone();
        blocking(move || {
            let file = std::fs::File::open(directory.path().join(name)).map_err(|error| error.to_string())?;
            Directory::unpack(&store, io::BufReader::new(file)).map_err(|error| error.message)
        })
        .await
    };
    let unpacked = unpacked.await;
    running.finish(unpacked)
}
