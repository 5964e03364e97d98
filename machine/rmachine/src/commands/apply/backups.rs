//! Handles the key `backups` of a cluster's file. The key describes all backup settings, whereas the flags of `cluster
//! backups set` change only some.
//!
//! The bucket's credentials are not read from AWS's usual environment variables by default. Those variables may hold
//! the more powerful key that creates servers, which would then be stored on the managers.

use std::time::Duration;

use apply_core::file::flags::Setting;
use apply_core::{Kind, Object};
use backup_core::{Bucket, Location, Settings, Upload, parse_every};
use clap::Args;
use machine_cluster::backups;
use machine_cluster::rotation::exposed;
use machine_control::failure::Failure;

use super::input::{Input, without_usage};
use super::{Run, arguments};

#[derive(Args)]
pub(super) struct Keys {
    /// Time between backups, such as 12h, or off
    #[arg(long, value_parser = parse_every)]
    every: Option<Duration>,
    /// Number of backups to keep on each manager and in the bucket
    #[arg(long)]
    keep: Option<usize>,
    /// Upload to s3://BUCKET/PREFIX
    #[arg(long)]
    to: Option<Location>,
    /// URL of the S3 server [default: AWS]
    #[arg(long, requires = "to")]
    endpoint: Option<String>,
    /// Region of the bucket [default: us-east-1]
    #[arg(long, requires = "to")]
    region: Option<String>,
    /// Public key to encrypt uploads for, from `cluster backups keygen`
    #[arg(long, requires = "to")]
    recipient: Option<String>,
    /// Whether uploads include the volumes of services [default: on for the first bucket; otherwise unchanged]
    #[arg(long, requires = "to", value_parser = ["on", "off"])]
    volumes: Option<String>,
    /// Id of the bucket's access key
    #[arg(long, requires = "to")]
    access_key_id: Option<String>,
    /// Secret of the bucket's access key
    #[arg(long, requires = "to")]
    secret_access_key: Option<String>,
}

impl Keys {
    fn settings(self) -> Result<Settings, String> {
        let mut settings = Settings::default();
        settings.every = self.every.unwrap_or(settings.every);
        settings.keep = self.keep.unwrap_or(settings.keep);
        if let Some(location) = self.to {
            let id = self.access_key_id.ok_or("`to` needs `access-key-id`")?;
            let secret = self.secret_access_key.ok_or("`to` needs `secret-access-key`")?;
            let mut bucket = Bucket::new(location, id, secret);
            bucket.endpoint = self.endpoint;
            bucket.region = self.region.unwrap_or(bucket.region);
            let mut upload = Upload::new(bucket, &self.recipient.ok_or("`to` needs `recipient`")?)?;
            upload.volumes = self.volumes.is_none_or(|choice| choice == "on");
            settings.upload = Some(upload);
        }
        settings.check()?;
        Ok(settings)
    }
}

pub(super) fn read(input: &Input) -> Result<Option<Settings>, Failure> {
    let Some((settings, place)) = &input.file.backups else { return Ok(None) };
    let keys = arguments::<Keys>(settings.iter().flat_map(Setting::words));
    let keys = keys.map_err(|failure| input.at(place, without_usage(&failure)))?;
    keys.settings().map(Some).map_err(|problem| input.at(place, Failure::new(problem)))
}

/// Returns the cluster's settings. Whether it uploads volumes counts only if the file says so.
pub(super) fn observe(run: &Run<'_>) -> Result<Object, Failure> {
    let mut present = backups::settings(run.context, run.cluster)?;
    check_omissions(&present, run.cluster.as_str(), |key| has_key(run.input, key))?;
    let wanted = run.input.backups.as_ref().and_then(|settings| settings.upload.as_ref());
    if let (Some(wanted), Some(upload)) = (wanted, &present.upload)
        && wanted.recipient != upload.recipient
        && exposed::is_former_recipient(run.context, run.cluster, &wanted.recipient)?
    {
        return Err(Failure::new("`backups` has a recipient that a rotation has replaced")
            .hint(format!("write `recipient: {}`", upload.recipient)));
    }
    if let (Some(upload), false) = (&mut present.upload, has_key(run.input, "volumes")) {
        upload.volumes = true;
    }
    Ok(object(&present))
}

pub(super) fn store(run: &Run<'_>) -> Result<(), Failure> {
    let Some(mut settings) = run.input.backups.clone() else { return Ok(()) };
    let is_decided = has_key(run.input, "volumes");
    if let (Some(upload), false) = (&mut settings.upload, is_decided) {
        upload.volumes =
            backups::settings(run.context, run.cluster)?.upload.is_none_or(|present| present.volumes);
    }
    backups::set(run.context, run.cluster, &settings)?;
    if is_decided && settings.uploads_volumes() {
        backups::require_volume_uploads(run.context, run.cluster)?;
    }
    Ok(())
}

/// Fails if the default of a key that the file omits would stop the uploads or delete backups.
fn check_omissions(present: &Settings, cluster: &str, has_key: impl Fn(&str) -> bool) -> Result<(), Failure> {
    if let Some(upload) = &present.upload
        && !has_key("to")
    {
        return Err(Failure::new(format!(
            "`backups` has no `to`, so cluster `{cluster}` would stop uploading to {}",
            upload.bucket.location
        ))
        .hint(format!(
            "add the bucket to the file, or first run `rmachine cluster backups set --cluster {cluster} --no-upload`"
        )));
    }
    let default = Settings::default().keep;
    if present.keep > default && !has_key("keep") {
        return Err(Failure::new(format!(
            "`backups` has no `keep`, so cluster `{cluster}` would delete all but {default} of its {} backups",
            present.keep
        ))
        .hint(format!("write `keep: {}` or `keep: {default}`", present.keep)));
    }
    Ok(())
}

fn has_key(input: &Input, key: &str) -> bool {
    input.file.backups.iter().flat_map(|(settings, _)| settings).any(|setting| setting.flag == key)
}

pub(super) fn object(settings: &Settings) -> Object {
    Object::new(Kind::Backups, "", serde_json::json!(settings).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_omitted_key_neither_stops_uploads_nor_deletes_backups() {
        let mut present = Settings::default();
        let refusal = |present: &Settings, keys: &[&str]| {
            check_omissions(present, "prod", |key| keys.contains(&key)).err().map(|failure| failure.message)
        };
        assert_eq!(refusal(&present, &[]), None);
        let bucket = Bucket::new("s3://backups/prod".parse().unwrap(), "id".into(), "secret".into());
        present.upload = Some(Upload::new(bucket, &backup_store::encryption::generate().1).unwrap());
        present.keep = 100;
        assert!(refusal(&present, &["keep"]).unwrap().contains("stop uploading to s3://backups/prod"));
        assert!(refusal(&present, &["to"]).unwrap().contains("all but 14 of its 100"));
        assert_eq!(refusal(&present, &["to", "keep"]), None);
    }
}
