//! The bucket settings of the backup commands. Credentials are never passed as flags, because other users could read
//! them.

use backup_core::{Bucket, Location};
use clap::Args;
use machine_control::failure::Failure;

/// The flags that select the S3 server and region.
#[derive(Debug, Args)]
pub(super) struct Provider {
    /// URL of the S3 server [default: the cluster's setting, AWS_ENDPOINT_URL,
    /// or AWS]
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
    /// Region of the bucket [default: the cluster's setting, AWS_REGION, or
    /// us-east-1]
    #[arg(long)]
    region: Option<String>,
}

impl Provider {
    /// Fails if `--endpoint` or `--region` is given. It is called when there is no bucket that they could apply to.
    pub(super) fn require_unused(&self) -> Result<(), Failure> {
        if self.endpoint.is_some() || self.region.is_some() {
            return Err(Failure::new("--endpoint and --region apply only to backups in a bucket"));
        }
        Ok(())
    }

    pub(super) fn apply_to(&self, mut bucket: Bucket) -> Bucket {
        bucket.endpoint = self.endpoint.clone().or(bucket.endpoint);
        bucket.region = self.region.clone().unwrap_or(bucket.region);
        bucket
    }
}

/// Returns a bucket whose credentials come from the environment, and whose endpoint and region come from the cluster's
/// `present` bucket, or else from the environment too.
pub(super) fn from_environment(location: &Location, present: Option<&Bucket>) -> Result<Bucket, Failure> {
    let variable = |name| {
        std::env::var(name).map_err(|_| {
            Failure::new(format!("there are no credentials for {location}"))
                .hint("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
        })
    };
    let bucket =
        Bucket::new(location.clone(), variable("AWS_ACCESS_KEY_ID")?, variable("AWS_SECRET_ACCESS_KEY")?);
    bucket.completed(present, machine_control::context::variable).map_err(|problem| {
        Failure::new(problem).hint("export a permanent access key for the bucket, and unset that variable")
    })
}

/// Returns the bucket from which to read `location`. If that is the cluster's own bucket (`present`), its stored
/// credentials are used, because those in the environment might belong to another account.
pub(super) fn for_reading(location: &Location, present: Option<Bucket>) -> Result<Bucket, Failure> {
    match present {
        Some(mut own) if own.location.bucket() == location.bucket() => {
            own.location = location.clone();
            Ok(own)
        }
        other => from_environment(location, other.as_ref()),
    }
}
