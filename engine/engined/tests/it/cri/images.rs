//! Tests that Docker and kubelet share one image store.

use std::io::{BufRead, BufReader};
use std::os::unix::net::UnixListener;

use engine_cri::proto::*;
use engine_grpc::Status;

use super::node::{Node, PATIENCE, image};
use crate::registries::Registry;

fn pull(node: &Node, name: &str, password: &str) -> Result<String, Status> {
    let auth = Some(AuthConfig { username: "user".into(), password: password.into(), ..Default::default() });
    node.call::<Text>("PullImage", &PullImageRequest { image: image(name), auth }).map(|id| id.text)
}

fn status(node: &Node, name: &str) -> Option<Image> {
    node.must::<ImageStatusResponse>("ImageStatus", &ImageRequest { image: image(name) }).image
}

#[test]
fn an_image_that_was_just_built_runs_without_a_registry() {
    let Some(node) = Node::start(&[]) else { return };
    let built = node
        .engine
        .must("printf 'FROM busybox\\nUSER 7:8\\nCMD [\"id\", \"-u\"]\\n' | docker build -qt app -");
    assert_eq!(pull(&node, "app:latest", "").unwrap(), built);
    let found = status(&node, "app").unwrap();
    assert_eq!(found.repo_tags, ["docker.io/library/app:latest"]);
    assert_eq!((found.uid, found.pinned), (Some(Int64Value { value: 7 }), true));
    assert_eq!(node.must::<ListImagesResponse>("ListImages", &()).images.len(), 2, "no step of the build");
    let output =
        node.run(&node.pod(|_| {}), "", |config| (config.image, config.command) = (image(&built), vec![]));
    assert_eq!(output, "7");
    let filesystems = node.must::<ImageFsInfoResponse>("ImageFsInfo", &()).image_filesystems;
    assert!(filesystems[0].used_bytes.unwrap().value > 100_000);

    // Another machine has the image.
    let provider = UnixListener::bind(node.engine.in_exec_root("cri-images.sock")).unwrap();
    let name = "127.0.0.1:1/elsewhere:latest";
    std::thread::scope(|scope| {
        let pulling = scope.spawn(|| pull(&node, name, ""));
        provider.set_nonblocking(true).unwrap();
        let mut accepted = None;
        test_kit::eventually("the engine asks", PATIENCE, || {
            accepted = provider.accept().ok();
            accepted.is_some()
        });
        let (connection, _) = accepted.unwrap();
        assert_eq!(BufReader::new(&connection).lines().next().unwrap().unwrap(), name);
        node.engine.must(&format!("docker tag app {name}"));
        drop(connection);
        assert_eq!(pulling.join().unwrap().unwrap(), built);
    });
}

#[test]
fn pulled_images_need_credentials_each_time_and_only_they_may_be_collected() {
    let Some(mut node) = Node::start(&["docker-registry"]) else { return };
    let _registry = Registry::start_with_password(&node.engine, 5000);
    let name = "127.0.0.1:5000/web:1";
    node.engine.must(&format!(
        "docker login -u user -p secret 127.0.0.1:5000 && docker tag busybox {name} && docker push {name} \
         && docker rmi {name} busybox"
    ));
    assert_eq!(status(&node, name), None);
    let id = pull(&node, name, "secret").unwrap();
    assert!(pull(&node, name, "wrong").is_err());
    let found = status(&node, name).unwrap();
    let digest = found.repo_digests[0].clone();
    assert_eq!([status(&node, &id), status(&node, &digest)], [Some(found.clone()), Some(found)]);
    let container = node.create(&node.pod(|_| {}), "true", |config| config.image = image(&id)).unwrap();
    assert_eq!(node.status(&container).image_ref, digest);

    node.engine.kill();
    node.engine.start_again().unwrap();
    assert!(!status(&node, &id).unwrap().pinned);
    node.engine.must(&format!("docker create --name mine {name}"));
    assert!(status(&node, &id).unwrap().pinned);
    let removal = ImageRequest { image: image(&id) };
    assert!(node.call::<()>("RemoveImage", &removal).unwrap_err().message.contains("Docker container"));
    node.engine.must("docker rm mine");
    for _ in 0..2 {
        node.must::<()>("RemoveImage", &removal);
        assert_eq!(status(&node, name), None);
    }

    assert_eq!(pull(&node, &digest, "secret").unwrap(), id);
    let found = status(&node, &id).unwrap();
    assert_eq!((found.repo_tags, found.repo_digests, found.pinned), (vec![], vec![digest], false));
    node.engine.must(&format!("docker pull {name}"));
    assert!(status(&node, &id).unwrap().pinned);
}
