//! The backup settings that an administrator chooses: the interval, the number of backups to keep, and the destination.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use url::Url;

const SHORTEST_INTERVAL: Duration = Duration::from_secs(10);
const LONGEST_INTERVAL: Duration = Duration::from_hours(31 * 24);
const MAX_KEPT: usize = 1000;
const MAX_TEXT: usize = 512;

/// The settings of a cluster. The default is a week of backups, two a day, on the managers' disks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Settings {
    /// The time between two backups. Zero turns the schedule off.
    pub every: Duration,
    /// How many backups stay on each manager, and in the bucket.
    pub keep: usize,
    pub upload: Option<Upload>,
    /// A bucket from which volumes are restored, and which is never written to. A cluster that rehearses a restore has
    /// this instead of `upload`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<Bucket>,
}

/// Where encrypted backups go, and who can read them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Upload {
    pub bucket: Bucket,
    /// The age public key for which backups are encrypted.
    pub recipient: String,
    /// Whether volumes and pushed images are uploaded too. Settings from releases up to 0.5.0 lack this field, so
    /// those stay on the machines until an administrator decides otherwise.
    #[serde(default)]
    pub volumes: bool,
}

/// A location at an S3 provider, with its credentials.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Bucket {
    pub location: Location,
    /// The provider's URL. `None` means AWS.
    pub endpoint: Option<String>,
    pub region: String,
    pub access_key_id: String,
    pub secret_access_key: String,
}

/// `s3://BUCKET/PREFIX`. It has only characters that need no escaping in a URL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Location {
    path: String,
}

impl Default for Settings {
    fn default() -> Self {
        Self { every: Duration::from_hours(12), keep: 14, upload: None, source: None }
    }
}

impl Settings {
    /// Validates the settings without using the network.
    pub fn check(&self) -> Result<(), String> {
        if !self.every.is_zero() {
            check_interval(self.every)?;
        }
        if !(1..=MAX_KEPT).contains(&self.keep) {
            return Err(format!("the number of backups to keep must be from 1 to {MAX_KEPT}"));
        }
        match (&self.upload, &self.source) {
            (Some(_), Some(_)) => {
                Err("a cluster can either upload to a bucket or only read one, but not both".into())
            }
            (Some(upload), None) => upload.check(),
            (None, Some(source)) => source.check(),
            (None, None) => Ok(()),
        }
    }

    /// Returns the bucket from which volumes are restored.
    #[must_use]
    pub fn readable_bucket(&self) -> Option<&Bucket> {
        self.upload.as_ref().map(|upload| &upload.bucket).or(self.source.as_ref())
    }

    /// Returns whether the machines back up their volumes.
    #[must_use]
    pub fn uploads_volumes(&self) -> bool {
        self.upload.as_ref().is_some_and(|upload| upload.volumes)
    }
}

impl Upload {
    /// Creates the settings for uploading the store and the volumes. Fails if `bucket` is invalid, or if `recipient`
    /// does not look like a public key.
    pub fn new(bucket: Bucket, recipient: &str) -> Result<Self, String> {
        let upload = Self { bucket, recipient: recipient.to_owned(), volumes: true };
        upload.check()?;
        Ok(upload)
    }

    fn check(&self) -> Result<(), String> {
        if !self.recipient.starts_with("age1") {
            // The message omits the value, which may be the private key.
            return Err("the recipient must be a public key that begins with `age1`, as \
                        `rmachine cluster backups keygen` prints it"
                .into());
        }
        self.bucket.check()
    }
}

impl Bucket {
    /// Returns the settings for a bucket at AWS in the region `us-east-1`. Most other S3 providers also accept that
    /// region name.
    #[must_use]
    pub fn new(location: Location, access_key_id: String, secret_access_key: String) -> Self {
        Self { location, endpoint: None, region: "us-east-1".into(), access_key_id, secret_access_key }
    }

    /// Checks that every field can be used in a request. The error names the invalid field.
    pub fn check(&self) -> Result<(), String> {
        if self.endpoint.as_deref().is_some_and(|endpoint| !is_origin(endpoint)) {
            return Err(
                "the endpoint must have the form https://HOST[:PORT], without a bucket or a path".into()
            );
        }
        if !is_plain(&self.region) {
            return Err(format!("`{}` is not a valid region", self.region));
        }
        for (what, text) in
            [("access key id", &self.access_key_id), ("secret access key", &self.secret_access_key)]
        {
            if !(1..=MAX_TEXT).contains(&text.len()) || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
                return Err(format!("the {what} must have 1 to {MAX_TEXT} ASCII characters, and no spaces"));
            }
        }
        Ok(())
    }
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bucket").field("location", &self.location).finish_non_exhaustive()
    }
}

impl Location {
    /// The bucket's name.
    #[must_use]
    pub fn bucket(&self) -> &str {
        self.path.split_once('/').map_or(&self.path, |(bucket, _)| bucket)
    }

    /// The key of the object with this name.
    #[must_use]
    pub fn key(&self, name: &str) -> String {
        self.path.split_once('/').map_or_else(|| name.to_owned(), |(_, prefix)| format!("{prefix}/{name}"))
    }

    /// Splits the location into its parent and its last segment. Returns `None` for a whole bucket.
    #[must_use]
    pub fn split_last(&self) -> Option<(Self, &str)> {
        self.path.rsplit_once('/').map(|(parent, last)| (Self { path: parent.to_owned() }, last))
    }
}

impl FromStr for Location {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let path = text.strip_prefix("s3://").unwrap_or_default().trim_end_matches('/');
        if path.len() > MAX_TEXT || !path.split('/').all(is_plain) {
            return Err(format!(
                "`{text}` is not a valid place for backups: write s3://BUCKET/PREFIX, with letters, digits, `.`, `_` and `-`"
            ));
        }
        Ok(Self { path: path.to_owned() })
    }
}

impl TryFrom<String> for Location {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Location> for String {
    fn from(location: Location) -> Self {
        location.to_string()
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s3://{}", self.path)
    }
}

/// Reads [`Settings::every`]: a duration such as `12h`, or `off`.
pub fn parse_every(text: &str) -> Result<Duration, String> {
    if text == "off" {
        return Ok(Duration::ZERO);
    }
    let every = go_duration::parse(text)
        .map_err(|_| format!("`{text}` is not a valid time between backups: write `30m`, `12h` or `off`"))?;
    check_interval(every)?;
    Ok(every)
}

/// Formats an interval in the syntax that [`parse_every`] accepts.
#[must_use]
pub fn format_every(every: Duration) -> String {
    if every.is_zero() {
        return "off".into();
    }
    go_duration::format(every).replace("h0m0s", "h").replace("m0s", "m")
}

fn check_interval(every: Duration) -> Result<(), String> {
    if (SHORTEST_INTERVAL..=LONGEST_INTERVAL).contains(&every) {
        return Ok(());
    }
    let [shortest, longest] = [SHORTEST_INTERVAL, LONGEST_INTERVAL].map(format_every);
    Err(format!("the time between backups must be from {shortest} to {longest}, or `off`"))
}

fn is_plain(part: &str) -> bool {
    !matches!(part, "" | "." | "..")
        && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

fn is_origin(text: &str) -> bool {
    let Ok(url) = Url::parse(text) else { return false };
    matches!(url.scheme(), "http" | "https") && url.as_str() == url.origin().ascii_serialization() + "/"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intervals_are_printed_as_they_are_written() {
        for text in ["off", "10s", "30m", "1h30m", "12h", "1h0m5s"] {
            assert_eq!(format_every(parse_every(text).unwrap()), text);
        }
        for text in ["", "0", "1s", "daily", "-1h", "9000h"] {
            assert!(parse_every(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_location_has_a_bucket_and_perhaps_a_prefix() {
        for (text, key) in [("s3://b", "x"), ("s3://b/", "x"), ("s3://b/p/q/", "p/q/x")] {
            let location: Location = text.parse().unwrap();
            assert_eq!((location.bucket(), location.key("x").as_str()), ("b", key));
        }
        for text in ["b/p", "s3://", "s3:///p", "s3://b//p", "s3://b/../c", "s3://b/a b", "s3://b?x"] {
            assert!(text.parse::<Location>().is_err(), "{text}");
        }
    }

    #[test]
    fn only_a_new_upload_includes_volumes_and_a_source_excludes_uploads() {
        let bucket = Bucket::new("s3://b".parse().unwrap(), "id".into(), "sesame".into());
        let upload = Upload::new(bucket.clone(), "age1x").unwrap();
        let settings = Settings { upload: Some(upload), ..Settings::default() };
        assert!(settings.uploads_volumes());
        let earlier = serde_json::to_string(&settings).unwrap().replace(r#","volumes":true"#, "");
        assert!(!serde_json::from_str::<Settings>(&earlier).unwrap().uploads_volumes());
        assert!(Settings { source: Some(bucket), ..settings }.check().is_err());
    }

    #[test]
    fn wrong_settings_are_refused_without_quoting_a_secret() {
        let bucket = Bucket::new("s3://b".parse().unwrap(), "id".into(), "sesame".into());
        let at = |endpoint: &str| Bucket { endpoint: Some(endpoint.into()), ..bucket.clone() }.check();
        assert_eq!(at("http://localhost:9000/").and(at("https://s3.test:443")), Ok(()));
        for endpoint in ["s3.test", "ftp://s3.test", "https://s3.test/b", "https://id:sesame@s3.test"] {
            assert!(!at(endpoint).unwrap_err().contains("sesame"));
        }
        assert!(!format!("{bucket:?}").contains("sesame"));
        assert!(!Upload::new(bucket, "AGE-SECRET-KEY-1X").unwrap_err().contains("KEY-1X"));
        assert!(Settings { keep: 0, ..Settings::default() }.check().is_err());
    }
}
