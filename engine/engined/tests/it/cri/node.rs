//! A fixture with an engine that has the busybox image, and a CRI client that plays kubelet's role.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use engine_cri::proto::*;
use engine_grpc::Status;
use prost::Message;
use test_kit::eventually;

use crate::engine::{self, Engine};

pub(crate) const PATIENCE: Duration = Duration::from_secs(30);
/// A script that logs `up`, and then exits with code 7 on SIGTERM.
pub(crate) const SERVER: &str = "trap 'exit 7' TERM; echo up; while :; do sleep 300 & wait; done";

pub(crate) struct Node {
    pub(crate) engine: Engine,
    names: AtomicU32,
}

pub(crate) fn text(text: &str) -> Text {
    Text { text: text.into() }
}

pub(crate) fn image(name: &str) -> Option<ImageSpec> {
    Some(ImageSpec { image: name.into(), ..Default::default() })
}

pub(crate) fn security(config: &mut ContainerConfig) -> &mut LinuxContainerSecurityContext {
    config.linux.get_or_insert_default().security_context.get_or_insert_default()
}

pub(crate) fn pod_security(config: &mut PodSandboxConfig) -> &mut LinuxSandboxSecurityContext {
    config.linux.get_or_insert_default().security_context.get_or_insert_default()
}

pub(crate) fn bind(source: &Path, target: &str) -> Mount {
    Mount { host_path: source.display().to_string(), container_path: target.into(), ..Default::default() }
}

impl Node {
    /// Starts a node. If the test cannot run here, reports that and returns `None`.
    pub(crate) fn start(programs: &[&str]) -> Option<Node> {
        let node = Node::start_without_range(programs)?;
        let runtime_config = Some(RuntimeConfig { network_config: Some(text("10.244.3.0/24")) });
        node.must::<()>("UpdateRuntimeConfig", &UpdateRuntimeConfigRequest { runtime_config });
        Some(node)
    }

    /// Starts a node without giving it a pod address range, as if no kubelet had configured the engine.
    pub(crate) fn start_without_range(programs: &[&str]) -> Option<Node> {
        if let Err(reason) = engine::needs(&[programs, &["busybox"]].concat()) {
            must_run::skip(&reason);
            return None;
        }
        let engine = Engine::start(Path::new(env!("CARGO_BIN_EXE_engined"))).expect("the engine starts");
        engine.import_busybox().expect("busybox is imported");
        Some(Node { engine, names: AtomicU32::new(0) })
    }

    pub(crate) fn call<R: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<R, Status> {
        let service = if method.contains("Image") { "ImageService" } else { "RuntimeService" };
        let path =
            if method.starts_with('/') { method.into() } else { format!("/runtime.v1.{service}/{method}") };
        let call = async {
            let socket = tokio::net::UnixStream::connect(self.engine.in_exec_root(engine_cri::SOCKET)).await;
            let (channel, connection) =
                engine_grpc::connect(socket.map_err(|error| error.to_string())?).await?;
            tokio::spawn(connection);
            channel.unary::<R>(&path, request).await
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let answer = runtime.block_on(async { tokio::time::timeout(2 * PATIENCE, call).await });
        answer.unwrap_or_else(|_| Err(Status::failed("no answer")))
    }

    pub(crate) fn must<R: Message + Default>(&self, method: &str, request: &impl Message) -> R {
        let answer = self.call(method, request);
        answer.unwrap_or_else(|status| {
            panic!("{method}: {}\n--- engine\n{}", status.message, self.engine.log())
        })
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.engine.dir.path().join(name)
    }

    fn name(&self) -> String {
        format!("n{}", self.names.fetch_add(1, Ordering::Relaxed))
    }

    pub(crate) fn pod_request(&self, change: impl FnOnce(&mut PodSandboxConfig)) -> RunPodSandboxRequest {
        let name = self.name();
        let mut config = PodSandboxConfig {
            metadata: Some(PodSandboxMetadata {
                uid: name.clone(),
                name,
                namespace: "default".into(),
                attempt: 0,
            }),
            hostname: "web".into(),
            log_directory: self.path("logs").display().to_string(),
            ..Default::default()
        };
        change(&mut config);
        RunPodSandboxRequest { config: Some(config), ..Default::default() }
    }

    pub(crate) fn pod(&self, change: impl FnOnce(&mut PodSandboxConfig)) -> String {
        self.must::<Text>("RunPodSandbox", &self.pod_request(change)).text
    }

    pub(crate) fn pod_status(&self, id: &str) -> PodSandboxStatus {
        self.must::<PodSandboxStatusResponse>("PodSandboxStatus", &text(id)).status.expect("a status")
    }

    pub(crate) fn pods(&self, filter: PodSandboxFilter) -> Vec<String> {
        let list: ListPodSandboxResponse =
            self.must("ListPodSandbox", &ListPodSandboxRequest { filter: Some(filter) });
        list.items.into_iter().map(|pod| pod.id).collect()
    }

    /// Creates a container that runs a script in its own PID namespace.
    pub(crate) fn create(
        &self,
        pod: &str,
        script: &str,
        change: impl FnOnce(&mut ContainerConfig),
    ) -> Result<String, Status> {
        let name = self.name();
        let mut config = ContainerConfig {
            log_path: format!("{name}/0.log"),
            metadata: Some(ContainerMetadata { name, attempt: 0 }),
            image: image("busybox"),
            command: ["sh", "-c", script].map(str::to_owned).into(),
            ..Default::default()
        };
        security(&mut config).namespace_options.get_or_insert_default().set_pid(NamespaceMode::Container);
        change(&mut config);
        let request = CreateContainerRequest { pod_sandbox_id: pod.into(), config: Some(config) };
        self.call::<Text>("CreateContainer", &request).map(|id| id.text)
    }

    pub(crate) fn launch(
        &self,
        pod: &str,
        script: &str,
        change: impl FnOnce(&mut ContainerConfig),
    ) -> String {
        let id = self.create(pod, script, change).expect("the container is created");
        self.must::<()>("StartContainer", &text(&id));
        id
    }

    /// Runs a script to its end, and returns its output.
    pub(crate) fn run(&self, pod: &str, script: &str, change: impl FnOnce(&mut ContainerConfig)) -> String {
        let id = self.launch(pod, &format!("exec 2>&1; {script}"), change);
        self.exit(&id);
        self.log(&id)
    }

    pub(crate) fn status(&self, id: &str) -> ContainerStatus {
        self.must::<ContainerStatusResponse>("ContainerStatus", &text(id)).status.expect("a status")
    }

    /// Waits for the exit, and returns its code and reason.
    pub(crate) fn exit(&self, id: &str) -> (i32, String) {
        eventually("the container exits", PATIENCE, || {
            self.status(id).state() == ContainerState::ContainerExited
        });
        let status = self.status(id);
        (status.exit_code, status.reason)
    }

    /// Returns the lines of a container's log, without time, stream and tag.
    pub(crate) fn log(&self, id: &str) -> String {
        let log = std::fs::read_to_string(self.status(id).log_path).expect("the log exists");
        log.lines().filter_map(|line| line.splitn(4, ' ').nth(3)).collect::<Vec<_>>().join("\n")
    }

    pub(crate) fn wait_for_log(&self, id: &str, expected: &str) {
        eventually(&format!("the log has {expected:?}"), PATIENCE, || self.log(id).contains(expected));
    }

    pub(crate) fn stop(&self, id: &str, timeout: i64) {
        self.must::<()>("StopContainer", &StopContainerRequest { container_id: id.into(), timeout });
    }
}

impl Drop for Node {
    /// Removes the pods, which would otherwise outlive the engine.
    fn drop(&mut self) {
        if self.call::<()>("Version", &()).is_err() {
            let _ = self.engine.start_again();
        }
        for pod in self.call::<ListPodSandboxResponse>("ListPodSandbox", &()).unwrap_or_default().items {
            let _ = self.call::<()>("RemovePodSandbox", &text(&pod.id));
        }
    }
}
