//! Writes a snapshot through the EBS direct API, which needs neither a bucket nor a role.
//!
//! The driver starts a snapshot, uploads each block with its digest, and completes the snapshot with a digest of all
//! block digests. On an encrypted volume an omitted block reads as random data, so blocks that the installer has zeroed
//! are uploaded too.

use std::thread;
use std::time::{Duration, Instant};

use aws_signature::{PAYLOAD_HEADER, default_endpoint};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use boot_disk::{Medium as _, MemoryDisk};
use machine_cloud::{ApiError, ApiResult, Request, Response};
use machine_core::driver::DriverError;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use url::Url;
use uuid::Uuid;

use crate::api::{Api, IAM_HINT, Service};
use crate::credentials;

const BLOCK: usize = 512 << 10;
const MAX_CONNECTIONS: usize = 8;
/// How long the upload of one batch of blocks should take. The blocks of a batch share the uplink, so the whole batch
/// should arrive well within one request's timeout.
const BATCH_TIME: Duration = Duration::from_secs(10);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(20);
/// The minutes without a new block after which EBS abandons the snapshot of a killed upload.
const IDLE_MINUTES: u32 = 10;

pub(crate) struct Ebs<'a> {
    api: &'a Api<'a>,
    service: Service,
}

impl<'a> Ebs<'a> {
    pub(crate) fn new(api: &'a Api<'a>) -> ApiResult<Self> {
        let Api { settings, config, .. } = api;
        let endpoint = config
            .endpoint("ebs")
            .unwrap_or_else(|| endpoint_beside(&settings.endpoint_url(), &settings.region));
        Ok(Self { api, service: Service::new("EBS", &endpoint, settings, config)? })
    }

    /// Returns the id of a new, pending snapshot.
    pub(crate) fn start(&self, disk: &MemoryDisk, tags: &[(String, String)]) -> ApiResult<String> {
        let tags: Vec<Value> =
            tags.iter().map(|(key, value)| json!({ "Key": key, "Value": value })).collect();
        let body = json!({
            "VolumeSize": disk.size().div_ceil(1 << 30),
            "Tags": tags,
            "Timeout": IDLE_MINUTES,
            // With this token, EBS answers a repeated request with the snapshot that the first request created.
            "ClientToken": Uuid::new_v4(),
        })
        .to_string();
        let headers = &[("content-type", "application/json".to_owned())];
        let request = Request {
            operation: "StartSnapshot",
            method: "POST",
            path: "/snapshots",
            headers,
            body: body.as_bytes(),
        };
        self.api.call.retry(|| self.send(&request)?.field("SnapshotId"))
    }

    /// Sends the blocks and completes the snapshot. To learn whether EBS has accepted the blocks, the caller must then
    /// check the snapshot's state at EC2.
    pub(crate) fn write(&self, snapshot: &str, disk: &MemoryDisk) -> ApiResult<()> {
        let blocks = disk.written_blocks(BLOCK);
        let mut digests = Vec::new();
        let mut batch_size = 1;
        let mut last_report = Instant::now();
        while digests.len() < blocks.len() {
            let start = Instant::now();
            let batch = blocks.iter().skip(digests.len()).take(batch_size);
            let sent: ApiResult<Vec<_>> = thread::scope(|scope| {
                let running: Vec<_> =
                    batch.map(|&index| scope.spawn(move || self.put(snapshot, disk, index))).collect();
                running.into_iter().map(|thread| thread.join().expect("an upload does not panic")).collect()
            });
            digests.extend(sent?);
            batch_size = next_batch_size(batch_size, start.elapsed());
            if last_report.elapsed() >= PROGRESS_INTERVAL {
                self.api.call.step(format!("uploaded {}%", 100 * digests.len() / blocks.len()));
                last_report = Instant::now();
            }
        }
        self.complete(snapshot, &digests)
    }

    /// Uploads one block and returns its digest.
    fn put(&self, snapshot: &str, disk: &MemoryDisk, index: usize) -> ApiResult<Vec<u8>> {
        let body = &disk
            .read_at(BLOCK, (index * BLOCK) as u64)
            .map_err(|error| DriverError::failed("could not read the disk image").source(error))?;
        let checksum = digest(&SHA256, body);
        let headers = &[
            ("content-type", "application/octet-stream".to_owned()),
            ("x-amz-checksum", STANDARD.encode(checksum)),
            ("x-amz-checksum-algorithm", "SHA256".into()),
            ("x-amz-data-length", BLOCK.to_string()),
            (PAYLOAD_HEADER, "UNSIGNED-PAYLOAD".into()),
        ];
        let path = &format!("/snapshots/{snapshot}/blocks/{index}");
        let request = Request { operation: "PutSnapshotBlock", method: "PUT", path, headers, body };
        self.api.call.retry(|| {
            let response = self.send(&request)?;
            if response.header("x-amz-checksum") == Some(STANDARD.encode(checksum).as_str()) {
                return Ok(());
            }
            Err(ApiError::Lost(response.describe("the response does not confirm the block's checksum")))
        })?;
        Ok(checksum.as_ref().to_vec())
    }

    fn complete(&self, snapshot: &str, digests: &[Vec<u8>]) -> ApiResult<()> {
        let headers = &[
            ("x-amz-changedblockscount", digests.len().to_string()),
            ("x-amz-checksum", STANDARD.encode(digest(&SHA256, &digests.concat()))),
            ("x-amz-checksum-aggregation-method", "LINEAR".into()),
            ("x-amz-checksum-algorithm", "SHA256".into()),
        ];
        let path = &format!("/snapshots/completion/{snapshot}");
        let request = Request { operation: "CompleteSnapshot", method: "POST", path, headers, body: b"" };
        let mut may_be_complete = false;
        self.api.call.retry(|| match self.send(&request) {
            Err(ApiError::Fatal(_)) if may_be_complete => Ok(self.api.call.cancel.check()?),
            result => {
                may_be_complete |= matches!(result, Err(ApiError::Lost(_)));
                result.map(drop)
            }
        })
    }

    fn send(&self, request: &Request<'_>) -> ApiResult<Response> {
        let Api { call, settings, config, .. } = self.api;
        let response =
            self.service.exchange(call, request, Some(&credentials::resolve(settings, config, call)?))?;
        if response.is_success() { Ok(response) } else { Err(error(&response)) }
    }
}

/// How many blocks fit into [`BATCH_TIME`] at the speed of the last batch.
fn next_batch_size(last_size: usize, took: Duration) -> usize {
    let fitting = BATCH_TIME.as_millis() * last_size as u128 / took.as_millis().max(1);
    usize::try_from(fitting).unwrap_or(usize::MAX).clamp(1, MAX_CONNECTIONS)
}

/// Derives the EBS endpoint from the EC2 endpoint. If the EC2 endpoint is at AWS, returns the region's EBS host. Any
/// other EC2 endpoint is expected to serve EBS too and is returned unchanged, so that its users' requests never go to
/// AWS.
fn endpoint_beside(ec2: &str, region: &str) -> String {
    let is_aws = |host: &str| host.contains(".amazonaws.") || host.ends_with(".api.aws");
    if Url::parse(ec2).is_ok_and(|url| url.host_str().is_some_and(is_aws)) {
        default_endpoint("ebs", region)
    } else {
        ec2.to_owned()
    }
}

fn error(response: &Response) -> ApiError {
    let Some(code) = response.header("x-amzn-errortype").and_then(|text| text.split(':').next()) else {
        return response.error("", "");
    };
    let body: Value = response.json().unwrap_or_default();
    let reason =
        format!("{code}: {}", body["Message"].as_str().or(body["message"].as_str()).unwrap_or_default());
    match (code, body["Reason"].as_str()) {
        // EBS may report a new snapshot as not found for two minutes.
        ("ResourceNotFoundException", None | Some("SNAPSHOT_NOT_FOUND"))
        | ("RequestThrottledException" | "ThrottlingException" | "ConcurrentLimitExceededException", _)
        | (_, Some("WRITE_REQUEST_TIMEOUT" | "CONFLICTING_BLOCK_UPDATE")) => response.busy(&reason),
        // Only the error's text distinguishes a slow block upload from an invalid request.
        ("ValidationException", _) if reason.contains("Failed to read block data") => response.busy(&reason),
        ("AccessDeniedException", _) => response.error(&reason, IAM_HINT),
        _ => response.error(&reason, ""),
    }
}

#[test]
fn only_an_endpoint_of_aws_leads_to_aws() {
    let beside = |ec2| endpoint_beside(ec2, "cn-north-1");
    assert_eq!(beside("https://ec2.cn-north-1.amazonaws.com.cn"), "https://ebs.cn-north-1.amazonaws.com.cn");
    assert_eq!(beside("http://127.0.0.1:5000"), "http://127.0.0.1:5000");
}

#[test]
fn a_slow_uplink_gets_fewer_blocks_at_once() {
    let batches = [(1, 0), (1, 4), (8, 34), (2, 60)];
    assert_eq!(
        batches.map(|(size, seconds)| next_batch_size(size, Duration::from_secs(seconds))),
        [8, 2, 2, 1]
    );
}
