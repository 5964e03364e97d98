//! Serves a volume's files to the machine that the volume is moving to. Every request is checked against the record.

use std::io;
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use engine_client::{Client, Request};
use http::StatusCode;
use hyper::body::Frame;
use serde_json::Value;
use swarm_agent::EngineError;
use swarm_api::volumes::{Phase, Volume};
use tokio::sync::mpsc;
use volume_copy::Progress;

use super::Node;
use crate::api::peer::streaming;
use crate::api::reply::{Reply, with_body};
use crate::swarm::Result;
use crate::swarm::error::status;
use crate::swarm::protected::TASK_LABEL;

/// The path of the call, which continues with the ids of the volume and of the transfer, and with the step.
pub(crate) const COPY_PATH: &str = "/swarm-node/volumes/";
/// The status of a refusal that a later attempt would get too.
pub(super) const HOPELESS: u16 = 422;
/// How long either machine waits for the other to send or to take a chunk.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How many chunks may wait between the network and the thread that works with the files.
pub(super) const CHUNKS_AHEAD: usize = 16;
/// How long a chunk waits for the receiver, whose disk may be much slower than its network.
const SEND_TIMEOUT: Duration = Duration::from_secs(300);
const ENGINE_TIMEOUT: Duration = Duration::from_secs(10);

impl Node {
    /// Answers one request of `volume-copy`, if the caller is receiving the volume in this step of this transfer.
    pub(in crate::swarm) async fn serve_volume(
        &self,
        caller: &str,
        [id, transfer, step]: [&str; 3],
        request: Bytes,
    ) -> Result<Reply> {
        let volume = self.machine_store().read_volumes().await?.remove(id).unwrap_or_default();
        let phase = permitted_phase(&volume, self.machine(), caller, transfer, step);
        let phase =
            phase.ok_or_else(|| status(403, format!("machine {caller} is not receiving the volume {id}")))?;
        let directory = self.open_volume(&volume).await;
        let directory = directory.map_err(|error| match error {
            EngineError::Status(StatusCode::SERVICE_UNAVAILABLE, message) => status(503, message),
            EngineError::Status(_, message) => status(HOPELESS, message),
            EngineError::Unavailable(_) => status(503, format!("{}: {error}", volume.hostname)),
        })?;
        self.check_containers(&volume, phase).await?;

        let (sender, chunks) = mpsc::channel(CHUNKS_AHEAD);
        let runtime = tokio::runtime::Handle::current();
        // The thread ends at its next chunk after the response has been dropped.
        tokio::task::spawn_blocking(move || {
            let send = |chunk| {
                let sent = runtime.block_on(sender.send_timeout(Frame::data(chunk), SEND_TIMEOUT));
                sent.map_err(|error| io::Error::other(error.to_string()))
            };
            if let Err(error) = volume_copy::serve(directory.path(), &request, &Progress::default(), send) {
                let error = &error as &dyn std::error::Error;
                tracing::info!(volume = volume.name, error, "stopped sending a volume");
            }
        });
        Ok(with_body(StatusCode::OK, "application/octet-stream", streaming(chunks, false)))
    }

    /// Fails if a container could write to the volume after the last pass. The leader stops only tasks, so any other
    /// container ends the move at once, before a service is stopped in vain.
    async fn check_containers(&self, volume: &Volume, phase: Phase) -> Result<()> {
        let Volume { name, hostname, .. } = volume;
        let engine = Client::local(&self.membership.engine_socket(), ENGINE_TIMEOUT);
        let request = Request::get("/containers/json").with_filters(&[("volume", &[name.as_str()])]);
        let running: Vec<Value> = engine.json(&request).await?;
        for container in running {
            let container_name = container["Names"][0].as_str().unwrap_or_default().trim_start_matches('/');
            ensure!(
                !container["Labels"][TASK_LABEL].is_null(),
                status(
                    HOPELESS,
                    format!(
                        "the container {container_name} on {hostname} uses volume {name}, and does not belong to a \
                         service; stop it, and move the volume again"
                    )
                )
            );
            ensure!(
                phase != Phase::Finishing,
                status(503, format!("the task {container_name} on {hostname} still uses volume {name}"))
            );
        }
        Ok(())
    }
}

/// Returns the phase of the transfer if it allows `caller` to read the volume from `machine`.
fn permitted_phase(volume: &Volume, machine: &str, caller: &str, id: &str, step: &str) -> Option<Phase> {
    let transfer = volume.transfer.as_ref()?;
    let is_this_move = volume.machine == machine && transfer.to == caller && transfer.backup.is_none();
    let is_this_step = transfer.id == id && step.parse() == Ok(transfer.step);
    let is_copying = matches!(transfer.phase, Phase::Copying | Phase::Finishing);
    (is_this_move && is_this_step && is_copying).then_some(transfer.phase)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_receiver_of_the_present_step_may_read() {
        let volume = |phase: &str, backup: Value| -> Volume {
            let transfer = json!({"id": "t", "to": "b", "step": 3, "phase": phase, "backup": backup});
            serde_json::from_value(json!({"machine": "a", "transfer": transfer})).unwrap()
        };
        let moving = volume("finishing", Value::Null);
        assert_eq!(permitted_phase(&moving, "a", "b", "t", "3"), Some(Phase::Finishing));
        for [machine, caller, id, step] in [
            ["c", "b", "t", "3"],
            ["a", "c", "t", "3"],
            ["a", "b", "u", "3"],
            ["a", "b", "t", "2"],
            ["a", "b", "t", ""],
        ] {
            assert_eq!(permitted_phase(&moving, machine, caller, id, step), None);
        }
        let others = ["stopping", "installing", "failed"].map(|phase| volume(phase, Value::Null));
        for other in others.into_iter().chain([volume("copying", json!({})), Volume::default()]) {
            assert_eq!(permitted_phase(&other, "a", "b", "t", "3"), None);
        }
    }
}
