//! Runs SeaweedFS as the bucket for backups.

use serde_json::{Value, json};

use crate::{Lab, Node};

const S3: &str = include_str!("../../../machine/rmachine/tests/it/drivers/moto/s3.sh");

/// A computer with the S3 server and `backup.key`, on which a user runs restic.
pub struct Desk {
    pub node: Node,
}

impl Desk {
    /// Starts the server, with room for about 2 GB.
    #[must_use]
    pub fn start(lab: &Lab) -> Self {
        Self::with_script(lab, S3)
    }

    /// Starts the server, with room for about 28 GB.
    #[must_use]
    pub fn start_large(lab: &Lab) -> Self {
        Self::with_script(lab, &S3.replace("volumeSizeLimitMB=64", "volumeSizeLimitMB=4096"))
    }

    fn with_script(lab: &Lab, script: &str) -> Self {
        assert!(["weed", "age", "restic"].into_iter().all(test_kit::has));
        let node = lab.node();
        std::fs::write(node.dir().join("s3.sh"), script).unwrap();
        node.must(&format!("age-keygen -o backup.key && sh -e s3.sh {} s3", node.address));
        Self { node }
    }

    /// Returns the bucket as the backup settings name it.
    #[must_use]
    pub fn bucket(&self) -> Value {
        json!({
            "location": "s3://backups/demo",
            "endpoint": format!("http://{}:8333", self.node.address),
            "region": "us-east-1",
            "accessKeyId": "operator",
            "secretAccessKey": "bucket-secret",
        })
    }

    /// Returns settings that upload volumes, every so many seconds or only on request.
    #[must_use]
    pub fn settings(&self, seconds: u64, keep: usize) -> Value {
        let recipient = self.node.must("age-keygen -y backup.key");
        let upload = json!({"bucket": self.bucket(), "recipient": recipient, "volumes": true});
        json!({"every": {"secs": seconds, "nanos": 0}, "keep": keep, "upload": upload})
    }

    /// Returns a command that sends a request to the bucket.
    #[must_use]
    pub fn s3(&self, flags: &str, path: &str) -> String {
        let signing = "--aws-sigv4 aws:amz:us-east-1:s3 -u operator:bucket-secret";
        let payload = "-H 'x-amz-content-sha256: UNSIGNED-PAYLOAD'";
        format!("curl -fsS {signing} {payload} {flags} 'http://{}:8333/backups{path}'", self.node.address)
    }

    /// Lists all objects with their times.
    #[must_use]
    pub fn listing(&self) -> String {
        self.node.must(&self.s3("", "?list-type=2"))
    }

    /// Decrypts the password of a volume's repository.
    #[must_use]
    pub fn password(&self, id: &str) -> String {
        let download = self.s3("", &format!("/demo/volumes/{id}.password.age"));
        self.node.must(&format!("{download} | age -d -i backup.key"))
    }

    /// Runs restic on a volume's repository.
    pub fn restic(&self, id: &str, arguments: &str) -> String {
        self.node.must(&format!(
            "AWS_ACCESS_KEY_ID=operator AWS_SECRET_ACCESS_KEY=bucket-secret RESTIC_PASSWORD={} \
             restic --no-cache -r s3:http://{}:8333/backups/demo/volumes/{id} {arguments}",
            self.password(id),
            self.node.address
        ))
    }
}
