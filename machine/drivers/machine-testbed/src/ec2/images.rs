//! Mocks the EBS direct API and `RegisterImage`. A new snapshot is not found at first, checksums are verified, and a
//! wrong block count shows only later, in the snapshot's state.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use super::{Ec2Mock, IMAGE, INSTANCE, Object, Outcome, SNAPSHOT, verify, xml};
use crate::{Request, Response};

const INVALID: (u16, &str) = (400, "ValidationException");

impl Ec2Mock {
    /// Takes a snapshot with the tags of the first instance, as a backup plan does.
    pub fn back_up(&mut self) {
        let tags =
            self.objects.iter().find(|object| object.kind == INSTANCE).expect("an instance").tags.clone();
        let attributes = [("snapshotId", "snap-bac".into())].into();
        self.objects.push(Object {
            kind: SNAPSHOT,
            tags,
            attributes,
            states: vec!["completed"],
            ..Object::default()
        });
    }

    pub(super) fn handle_ebs(&mut self, request: &Request) -> Response {
        match self.route_ebs(request) {
            Ok(body) => Response {
                status: format!("200 OK\r\nx-amz-Checksum: {}", request.header("x-amz-checksum")),
                body: body.to_string(),
            },
            Err((status, code)) => Response {
                status: format!("{status} Error\r\nx-amzn-ErrorType: {code}:internal"),
                body: json!({ "Message": "rejected" }).to_string(),
            },
        }
    }

    fn route_ebs(&mut self, request: &Request) -> Result<Value, (u16, &'static str)> {
        verify(request, "ebs").ok_or((403, "AccessDeniedException"))?;
        let has_checksum =
            |bytes: &[u8]| request.header("x-amz-checksum") == STANDARD.encode(digest(&SHA256, bytes));
        match request.path.split('/').skip(2).collect::<Vec<_>>()[..] {
            [] => self.start_snapshot(request).ok_or(INVALID),
            [id, "blocks", index] if request.body.len() == 512 << 10 && has_checksum(&request.body) => {
                self.open_snapshot(id)?;
                if index != "0" || !self.loses_a_block {
                    self.blocks.insert(index.parse().map_err(|_| INVALID)?, request.body.clone());
                }
                Ok(json!({}))
            }
            ["completion", id] => {
                let digests: Vec<u8> =
                    self.blocks.values().flat_map(|it| digest(&SHA256, it).as_ref().to_vec()).collect();
                let has_all = request.header("x-amz-changedblockscount") == self.blocks.len().to_string();
                let last = if has_all && has_checksum(&digests) { "completed" } else { "error" };
                self.open_snapshot(id)?.states = vec![last, "pending", "pending"];
                Ok(json!({ "Status": "pending" }))
            }
            _ => Err(INVALID),
        }
    }

    fn start_snapshot(&mut self, request: &Request) -> Option<Value> {
        let body: Value = serde_json::from_slice(&request.body).ok()?;
        let token = body["ClientToken"].as_str()?;
        let id = format!("snap-{}", &token[..8]);
        if let Some(snapshot) = self.add(request, SNAPSHOT, ("snapshotId", &id)) {
            for tag in body["Tags"].as_array()? {
                snapshot.tags.insert(tag["Key"].as_str()?.into(), tag["Value"].as_str()?.into());
            }
            snapshot.states = vec!["pending"];
            self.blocks.clear();
        }
        Some(json!({ "SnapshotId": id }))
    }

    fn open_snapshot(&mut self, id: &str) -> Result<&mut Object, (u16, &'static str)> {
        let snapshot = self.find(SNAPSHOT, "snapshotId", id).ok_or((404, "ResourceNotFoundException"))?;
        if snapshot.states == ["pending"] { Ok(snapshot) } else { Err(INVALID) }
    }

    pub(super) fn register(&mut self, request: &Request) -> Outcome {
        let snapshot = request.field("BlockDeviceMapping.1.Ebs.SnapshotId");
        if self.find(SNAPSHOT, "snapshotId", snapshot).ok_or("InvalidSnapshot.NotFound")?.states
            != ["completed"]
        {
            return Err("IncorrectState");
        }
        self.last_registration = request.fields.clone();
        let image =
            self.add(request, IMAGE, ("name", request.field("Name"))).ok_or("InvalidAMIName.Duplicate")?;
        image.attributes.extend([
            ("imageId", format!("ami-own{}", image.created)),
            ("snapshotId", snapshot.into()),
            ("rootDeviceName", request.field("RootDeviceName").into()),
        ]);
        image.states = vec!["available", "pending", "pending", "pending", "pending"];
        Ok(xml("imageId", &image.attributes["imageId"]))
    }
}
