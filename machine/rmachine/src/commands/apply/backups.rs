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
    if let (Some(upload), false) = (&mut present.upload, decides_volumes(run.input)) {
        upload.volumes = true;
    }
    Ok(object(&present))
}

pub(super) fn store(run: &Run<'_>) -> Result<(), Failure> {
    let Some(mut settings) = run.input.backups.clone() else { return Ok(()) };
    let is_decided = decides_volumes(run.input);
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

fn decides_volumes(input: &Input) -> bool {
    input.file.backups.iter().flat_map(|(settings, _)| settings).any(|setting| setting.flag == "volumes")
}

pub(super) fn object(settings: &Settings) -> Object {
    Object::new(Kind::Backups, "", serde_json::json!(settings).to_string())
}
