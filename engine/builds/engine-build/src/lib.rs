//! Builds images from Dockerfiles, with two builders that share one parser.
//!
//! [`build`] is the classic builder behind `POST /build`. It takes a context, prints Docker's output and creates an
//! image per instruction. [`solve`] is the builder behind BuildKit's protocol, and has its own cache. The classic
//! builder delegates steps with mounts, here-documents or BuildKit's flags to the solver. Both builders use the image
//! store directly, and rely on the engine to run containers and pull images.

mod arguments;
mod builder;
mod cache;
mod changes;
mod configure;
mod context;
mod copy;
mod dispatch;
pub mod dockerfile;
mod download;
mod error;
mod files;
mod golang;
mod host;
mod ignore;
mod options;
mod plan;
mod ports;
mod schedule;
mod signals;
pub mod solve;
mod solved_step;
mod squash;
mod stages;
mod text;
mod users;

use std::io::BufRead;
use std::sync::Arc;

use engine_image::{Event, ImageId, Sink, Store, reference};
use tokio::sync::watch;

pub use changes::apply_changes;
pub use dockerfile::{Dockerfile, ParseError};
pub use download::Fetched;
pub use error::BuildError;
pub use git_fetch::is_context as is_git_context;
pub use host::{BoxFuture, Host, KeptStep, RunStep, StepOutput, StepStream};
pub use ignore::Ignore;
pub use options::{BuildOptions, OptionError};

/// Selects which behaviour to follow in the few places where Docker's builders and `docker commit --change` differ.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rules {
    Classic,
    BuildKit,
    Commit,
}

/// Builds an image and sends events to `sink`. The caller should report an error before the first event as the HTTP
/// status, and a later error in the event stream ([`BuildError::event`]). Dropping the future cancels the build and
/// cleans up.
///
/// `context` is read on a blocking thread (see `engine_image::pipe`).
pub async fn build(
    store: Store,
    host: Arc<dyn Host>,
    options: BuildOptions,
    context: impl BufRead + Send + 'static,
    sink: Arc<dyn Sink>,
) -> Result<ImageId, BuildError> {
    let runtime = tokio::runtime::Handle::current();
    // Dropping this future drops `alive`, which signals the blocking thread to cancel the build.
    let (alive, cancelled) = watch::channel(false);
    let work = tokio::task::spawn_blocking(move || {
        build_blocking(store, host, options, context, sink, runtime, cancelled)
    });
    let built = work.await.unwrap_or_else(|_| Err(BuildError::failed("the builder panicked")));
    drop(alive);
    built
}

fn build_blocking(
    store: Store,
    host: Arc<dyn Host>,
    options: BuildOptions,
    context: impl BufRead + Send,
    sink: Arc<dyn Sink>,
    runtime: tokio::runtime::Handle,
    cancelled: watch::Receiver<bool>,
) -> Result<ImageId, BuildError> {
    let tags = options.tags.iter().map(|tag| tag_of(tag)).collect::<Result<Vec<_>, _>>()?;
    let context = match options.remote.as_str() {
        "" => context::Context::receive(&store, context)?,
        url => runtime.block_on(solved_step::git_context(&*host, url, cancelled.clone()))?,
    };
    let text = context.dockerfile(&options.dockerfile)?;
    let mut document = dockerfile::document::Document::parse(&text).map_err(|failure| failure.error)?;
    if let Some((frontend, _)) = dockerfile::lines::syntax(&text) {
        plan::translate::check_frontend(frontend).map_err(BuildError::bad_request)?;
    }
    builder::cut_to_target(&mut document, &options)?;
    let sources = options.cache_from.iter().filter_map(|name| store.lookup(name).ok()).collect();
    let cache_sources = if options.cache_from.is_empty() { None } else { Some(sources) };
    let options = Arc::new(options);
    let (arguments, from_environment) = builder::first_arguments(&document, &options);
    let needed = stages::needed(&document, &from_environment);
    let mut builder = builder::Builder {
        store: store.clone(),
        host: host.clone(),
        lane: needed.first().copied().unwrap_or_default(),
        schedule: Arc::new(schedule::Schedule::new(needed, sink.clone())),
        context: Arc::new(context),
        runtime,
        cancelled,
        escape: document.escape,
        document: Arc::new(document),
        arguments,
        cache_sources,
        cache_missed: false,
        nested: 0,
        runner: Arc::default(),
        stage: builder::Current::default(),
        options: options.clone(),
    };
    let mut image = builder.build()?;
    if options.squash {
        image = squash::squash(&store, &builder::random_id().hex(), &image, builder.stage.base)?;
    }
    builder.print(&format!("Successfully built {}\n", image.short()));
    for tag in &tags {
        store.tag(&image, tag)?;
        host.image_event("tag", &image, &tag.to_string());
        builder.print(&format!("Successfully tagged {tag}\n"));
    }
    if options.quiet {
        sink.event(Event::stream(format!("{image}\n")));
    }
    Ok(image)
}

fn tag_of(text: &str) -> Result<reference::Reference, BuildError> {
    let tag =
        reference::Reference::parse(text).map_err(|error| BuildError::bad_request(error.to_string()))?;
    if tag.digest().is_some() {
        return Err(BuildError::bad_request("build tag cannot contain a digest"));
    }
    Ok(tag.with_default_tag())
}
