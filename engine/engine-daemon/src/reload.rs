//! Reloads settings on SIGHUP. The reloadable settings are the same as in dockerd, and all others take effect at the
//! next start.

use std::sync::Arc;

use engine_host::host;
use engine_image::registry::{Proxies, Registry, RegistryConfig};
use engine_options::{BuilderConfig, Config};
use serde_json::json;

use super::Daemon;
use super::events::attributes;

/// The settings that can be reloaded while the engine runs.
#[non_exhaustive]
pub struct Live {
    pub debug: bool,
    pub labels: Vec<String>,
    pub mirrors: Vec<String>,
    pub insecure_registries: Vec<String>,
    /// Whether containers keep running when the engine stops.
    pub live_restore: bool,
    pub shutdown_timeout: i64,
    /// The value of the `buildkit` feature, if it is set.
    pub buildkit: Option<bool>,
    registry: Arc<Registry>,
}

impl Live {
    pub(super) fn of(config: &Config, builder: &BuilderConfig) -> Live {
        Live {
            debug: config.debug,
            labels: config.labels.clone(),
            mirrors: config.registry_mirrors.clone(),
            insecure_registries: config.insecure_registries.clone(),
            live_restore: config.live_restore,
            shutdown_timeout: config.shutdown_timeout,
            buildkit: builder.buildkit,
            registry: Arc::new(Registry::new(RegistryConfig {
                mirrors: config.registry_mirrors.clone(),
                insecure: config.insecure_registries.clone(),
                downloads: config.downloads,
                uploads: config.uploads,
                attempts: config.attempts,
                proxies: Proxies {
                    http: config.proxies.http.clone(),
                    https: config.proxies.https.clone(),
                    except: config.proxies.except.clone(),
                },
                ..RegistryConfig::default()
            })),
        }
    }
}

impl Daemon {
    /// The settings as of the last [`Daemon::reload`].
    pub fn live(&self) -> Arc<Live> {
        self.live.read().expect("no code panics holding it").clone()
    }

    /// Returns the current registry client. Transfers in progress keep the client that they started with.
    pub(crate) fn registry(&self) -> Arc<Registry> {
        self.live().registry.clone()
    }

    /// Applies the reloadable settings of `config`.
    pub fn reload(&self, config: &Config, builder: &BuilderConfig) {
        *self.live.write().expect("no code panics holding it") = Arc::new(Live::of(config, builder));
        let live = self.live();
        let list = |items: &[String]| json!(items).to_string();
        let reported = attributes([
            ("name", &host::name()),
            ("debug", &live.debug.to_string()),
            ("insecure-registries", &list(&live.insecure_registries)),
            ("labels", &list(&live.labels)),
            ("live-restore", &live.live_restore.to_string()),
            ("max-concurrent-downloads", &config.downloads.to_string()),
            ("max-concurrent-uploads", &config.uploads.to_string()),
            ("max-download-attempts", &config.attempts.to_string()),
            ("registry-mirrors", &list(&live.mirrors)),
            ("shutdown-timeout", &live.shutdown_timeout.to_string()),
        ]);
        self.events.emit("daemon", "reload", self.id.clone(), reported);
        tracing::info!("settings reloaded");
    }
}
