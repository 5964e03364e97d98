//! How a bucket is addressed: for which region requests are signed, and whether the bucket is named in the path or in
//! the host name.
//!
//! The first request uses the configured region and the path, which needs no DNS name for the bucket. A server that
//! wants something else says so. What has worked is remembered for the whole process, because clients are short-lived.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use anyhow::{Context as _, Result, ensure};
use aws_signature::default_endpoint;
use backup_core::Bucket;
use reqwest::Url;

const MAX_REMEMBERED: usize = 64;

/// The configured endpoint, region and name of a bucket.
type Key = (Option<String>, String, String);

static WORKING: Mutex<BTreeMap<Key, Route>> = Mutex::new(BTreeMap::new());

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Route {
    pub(super) region: String,
    pub(super) is_bucket_in_host: bool,
}

impl Route {
    pub(super) fn configured(bucket: &Bucket) -> Self {
        Self { region: bucket.region.clone(), is_bucket_in_host: false }
    }

    /// Returns the route by which this process has last reached the bucket.
    pub(super) fn remembered(bucket: &Bucket) -> Option<Self> {
        working().get(&key(bucket)).cloned()
    }

    pub(super) fn remember(self, bucket: &Bucket) {
        let mut working = working();
        if working.len() > MAX_REMEMBERED {
            working.clear();
        }
        working.insert(key(bucket), self);
    }

    /// Returns the URL of the object with this key, or of the bucket if `key` is empty.
    pub(super) fn url(&self, bucket: &Bucket, key: &str) -> Result<Url> {
        let name = bucket.location.bucket();
        let mut url: Url =
            bucket.endpoint.clone().unwrap_or_else(|| default_endpoint("s3", &self.region)).parse()?;
        if !self.is_bucket_in_host {
            url.set_path(&if key.is_empty() { name.to_owned() } else { format!("{name}/{key}") });
            return Ok(url);
        }
        let needs = "the server needs the bucket in the host name";
        let domain =
            url.domain().with_context(|| format!("{needs}; give the endpoint by name, not by address"))?;
        // A host name has no capitals, so it would name another bucket.
        ensure!(name == name.to_lowercase(), "{needs}, where `{name}` is not valid; check the bucket's name");
        url.set_host(Some(&format!("{name}.{domain}")))?;
        url.set_path(key);
        Ok(url)
    }
}

fn working() -> MutexGuard<'static, BTreeMap<Key, Route>> {
    WORKING.lock().expect("no holder of this lock panics")
}

fn key(bucket: &Bucket) -> Key {
    (bucket.endpoint.clone(), bucket.region.clone(), bucket.location.bucket().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_endpoint_follows_the_region() {
        let mut bucket = Bucket::new("s3://b/p".parse().unwrap(), "id".into(), "secret".into());
        let mut route = Route { region: "eu-central-1".into(), is_bucket_in_host: false };
        assert_eq!(
            route.url(&bucket, "p/a").unwrap().as_str(),
            "https://s3.eu-central-1.amazonaws.com/b/p/a"
        );
        bucket.endpoint = Some("https://s3.example:9000".into());
        assert_eq!(route.url(&bucket, "").unwrap().as_str(), "https://s3.example:9000/b");
        route.is_bucket_in_host = true;
        assert_eq!(route.url(&bucket, "p/a").unwrap().as_str(), "https://b.s3.example:9000/p/a");
        bucket.endpoint = Some("https://192.0.2.1".into());
        assert!(route.url(&bucket, "").unwrap_err().to_string().contains("by name"));
    }
}
