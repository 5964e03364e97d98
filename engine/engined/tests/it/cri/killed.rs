//! Tests killing the engine during or after each call in a pod's life cycle. The test then continues as kubelet does:
//! it lists what exists, and repeats the call.

use std::fs;
use std::time::Duration;

use engine_cri::proto::*;
use engine_grpc::Status;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use prost::Message;

use super::node::{Node, SERVER, bind, text};
use super::pods::{assert_clean, fetch, publish};

#[test]
fn a_pod_continues_after_a_kill_between_any_two_calls() {
    let Some(node) = Node::start(&[]) else { return };
    Kubelet { node, kill_after: None, interrupted: 0 }.run_a_pod();
}

#[test]
fn at_any_moment_of_a_call_nothing_runs_twice_and_nothing_is_left() {
    let Some(node) = Node::start(&[]) else { return };
    let mut kubelet = Kubelet { node, kill_after: None, interrupted: 0 };
    // The delay grows from 0.5 ms to about 50 ms.
    for round in 0..48 {
        kubelet.kill_after = Some(Duration::from_micros(500).mul_f64(1.1_f64.powi(round)));
        eprintln!("killing after {:?}", kubelet.kill_after);
        kubelet.run_a_pod();
    }
    eprintln!("{} calls were interrupted", kubelet.interrupted);
    assert!(kubelet.interrupted > 0);
}

struct Kubelet {
    node: Node,
    /// The delay from the start of a call until the engine is killed. With `None`, the engine is killed after it has
    /// responded.
    kill_after: Option<Duration>,
    interrupted: usize,
}

impl Kubelet {
    fn run_a_pod(&mut self) {
        let pod = self.run_sandbox();
        let container = self.create_container(&pod);
        let was_started = self.call(|node| node.call::<()>("StartContainer", &text(&container))).is_some();
        if !was_started && self.node.status(&container).state() == ContainerState::ContainerCreated {
            self.node.must::<()>("StartContainer", &text(&container));
        }
        let status = self.node.status(&container);
        assert_eq!(status.state(), ContainerState::ContainerRunning, "{status:?}");
        self.node.wait_for_log(&container, "up");
        assert_eq!(fetch(&self.node, "127.0.0.1:8080"), "started");

        self.complete(
            "StopContainer",
            &StopContainerRequest { container_id: container.clone(), timeout: 30 },
        );
        assert_eq!(self.node.status(&container).exit_code, 7);
        self.complete("StopPodSandbox", &text(&pod));
        assert_eq!(self.node.pod_status(&pod).state(), PodSandboxState::SandboxNotready);
        assert_eq!(self.node.status(&container).exit_code, 7);
        self.complete("RemoveContainer", &text(&container));
        assert!(self.containers().is_empty());
        self.complete("RemovePodSandbox", &text(&pod));
        assert!(self.node.pods(PodSandboxFilter::default()).is_empty());
        assert_clean(&self.node);
        fs::remove_dir_all(self.node.path("www")).unwrap();
    }

    fn run_sandbox(&mut self) -> String {
        let request = self.node.pod_request(publish);
        if let Some(id) = self.call(|node| node.call::<Text>("RunPodSandbox", &request)) {
            return id.text;
        }
        for id in self.node.pods(PodSandboxFilter::default()) {
            if self.node.pod_status(&id).state() == PodSandboxState::SandboxReady {
                return id;
            }
            self.node.must::<()>("RemovePodSandbox", &text(&id));
        }
        self.node.must::<Text>("RunPodSandbox", &request).text
    }

    /// Creates a container that appends a line to `/www/index.html` each time that it starts, and serves that file on
    /// port 80.
    fn create_container(&mut self, pod: &str) -> String {
        let script = format!("echo started >>/www/index.html; httpd -p 80 -h /www; {SERVER}");
        let create = |node: &Node| {
            node.create(pod, &script, |config| config.mounts = vec![bind(&node.path("www"), "/www")])
        };
        self.call(create).unwrap_or_else(|| {
            for container in self.containers() {
                self.node.must::<()>("RemoveContainer", &text(&container.id));
            }
            create(&self.node).unwrap()
        })
    }

    fn containers(&self) -> Vec<Container> {
        self.node.must::<ListContainersResponse>("ListContainers", &()).containers
    }

    fn complete(&mut self, method: &str, request: &impl Message) {
        if self.call(|node| node.call::<()>(method, request)).is_none() {
            self.node.must::<()>(method, request);
        }
    }

    /// Makes a call, kills the engine and starts it again. Returns `None` if the engine was killed before it responded.
    fn call<R>(&mut self, call: impl FnOnce(&Node) -> Result<R, Status>) -> Option<R> {
        let engine = Pid::from_raw(self.node.engine.pid() as i32);
        let response = std::thread::scope(|scope| {
            let Some(delay) = self.kill_after else { return Some(call(&self.node).unwrap()) };
            scope.spawn(move || {
                std::thread::sleep(delay);
                kill(engine, Signal::SIGKILL).unwrap();
            });
            call(&self.node).ok()
        });
        self.interrupted += usize::from(response.is_none());
        self.node.engine.kill();
        self.node.engine.start_again().unwrap();
        response
    }
}
