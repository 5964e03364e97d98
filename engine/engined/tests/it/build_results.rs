//! Tests the details of an image that could be wrong even though its build succeeds. The expected values come from
//! BuildKit.

use crate::build_git::Server;
use crate::current_client::Workstation;
use crate::registries::Registry;

/// A Dockerfile in which each `RUN` checks the lines above it.
const CHECKS: &str = r#"ARG SOURCE_DATE_EPOCH=1700000000
FROM busybox AS base
ENV A=env
ARG A=arg
HEALTHCHECK --retries=0 CMD true
RUN --network=none grep $(hostname) /etc/hosts && test ! -e /etc/hostname && echo box >/etc/hostname \
 && ! touch /etc/hosts && ! touch /etc/resolv.conf \
 && mkdir -m 770 /seed && chown 7 /seed && ln -s bin /tools && printf 'jose:x:8:9:Jos\351:/:\n' >>/etc/passwd
FROM base
COPY --chown=jose --chmod=775 packages /app
COPY --parents packages/*/./src/i.ts /o/
COPY --link rootfs /
COPY --from=nothing / /nothing
ADD http://127.0.0.1:8000/cgi-bin/encoded /
RUN --mount=type=cache,from=base,source=/seed,target=/c --mount=type=tmpfs,id=t,target=/t \
    --mount=type=cache,id=whole,target=/whole --mount=type=cache,id=whole,source=part,target=/part <<END
set -ex
test "$A $(cat /etc/hostname) $(cat /o/src/i.ts) $(cat /encoded)" = 'env box b plain'
test "$(stat -c '%u %a' /c) $(stat -c '%u:%g %a' /app)" = '7 770 8:9 775'
test "$(ls /tools/) $(ls /nothing)" = 'tool '
touch /part/f; test -e /whole/part/f
END
"#;

#[test]
fn instructions_have_buildkits_effects() {
    let Some(user) = Workstation::start(&[]) else { return };
    user.write("c/Dockerfile", CHECKS);
    user.write("c/packages/a/readme", "");
    user.write("c/packages/b/src/i.ts", "b");
    user.write("c/rootfs/tools/tool", "");
    user.write(
        "cgi-bin/encoded",
        "#!/bin/sh\nprintf 'Content-Encoding: gzip\\r\\n\\r\\n'; echo plain | gzip",
    );
    user.must("chmod +x cgi-bin/encoded");
    // Release 0.3.0 left this file behind.
    user.write("../root/build-cache/mount-points/etc/hostname", "");
    let _server = Server::start(&user, 8000, "busybox httpd -f -p 127.0.0.1:8000");
    user.must(
        "unset SOURCE_DATE_EPOCH; docker build -t app --build-context nothing=docker-image://scratch c",
    );
    assert_eq!(user.must("docker inspect -f '{{.Created}}' app"), "2023-11-14T22:13:20Z");

    user.write("t/cur/y", "");
    user.write(
        "t/Dockerfile",
        "FROM busybox\nRUN mkdir -p /o/a /o/rel; ln -s /o/rel /o/a/cur\nADD a.tar /o/a\n",
    );
    for buildkit in [0, 1] {
        let build = format!("tar -C t -cf t/a.tar cur/y; DOCKER_BUILDKIT={buildkit} docker build t");
        user.prints(&build, false, &["\"cur\" is a link to something that is not inside the destination"]);
    }
}

#[test]
fn copies_keep_nanoseconds_and_attributes() {
    let Some(user) = Workstation::start(&["python3"]) else { return };
    user.write("c/Dockerfile", "FROM scratch AS a\nCOPY f /\nFROM busybox\nCOPY --from=a f /\n");
    // The rounds differ only in metadata that Docker leaves out of a tar.
    for round in [1, 2] {
        let seen = user.must(&format!(
            r#"touch -d @5.{round} c/f; python3 -c 'import os; os.setxattr("c/f", "user.round", b"{round}")'
            id=$(docker run -d --network none $(docker build -q c) sleep 99)
            cd /proc/$(docker inspect -f '{{{{.State.Pid}}}}' $id)
            python3 -c 'import os; print(os.stat("root/f").st_mtime_ns, os.getxattr("root/f", "user.round"))'"#
        ));
        assert_eq!(seen, format!("5{round}00000000 b'{round}'"));
    }
    user.must("docker save $(docker images -aq) >/dev/null");
}

#[test]
fn a_build_gets_nothing_of_a_different_one() {
    let Some(user) = Workstation::start(&["docker-registry"]) else { return };
    user.write("named/Dockerfile", "FROM scratch\nCOPY --from=lib f /\n");
    for name in ["l1", "l2"] {
        user.write(&format!("{name}/f"), name);
        user.must(&format!(
            "touch -d @5 {name}/f; docker build --build-context lib={name} -o out-{name} named"
        ));
        assert_eq!(user.must(&format!("cat out-{name}/f")), name);
    }

    user.write("online/Dockerfile", "FROM busybox\nRUN grep eth0 /proc/net/dev\n");
    for build in ["docker build", "DOCKER_BUILDKIT=0 docker build"] {
        user.must(&format!("{build} online"));
        user.prints(&format!("{build} --network none online"), false, &["code: 1"]);
    }

    let _registry = Registry::start(&user.engine, 5000, None);
    user.must(
        "base=127.0.0.1:5000/base; tar -C l1 -c f | docker import - $base; docker push $base
         own=$(tar -C l2 -c f | docker import - $base); echo FROM $base | docker build --pull -o pulled -
         cmp l1/f pulled/f; test $(docker inspect -f '{{.Id}}' $base) = $own",
    );
    // `--pull` updates a tag that a build created. Pushing through `localhost` changes the registry's image without
    // touching that tag.
    user.must(
        "base=127.0.0.1:5000/base; docker tag $base localhost:5000/base; docker rmi $base
         echo FROM $base | docker build -o old -; docker push localhost:5000/base
         echo FROM $base | docker build --pull -; echo FROM $base | docker build -o new -
         cmp l1/f old/f && cmp l2/f new/f && ! cmp old/f new/f",
    );
    let pulled = user.must("docker pull --platform linux/s390x 127.0.0.1:5000/base");
    assert!(pulled.contains("does not match the specified platform"), "{pulled}");
}

/// A script that writes an OCI layout. The layout holds the image `bare:1`, which has no history, and an attachment
/// that is not an archive.
const LAYOUT: &str = r#"set -e
mkdir -p layout/blobs/sha256
blob() {
  cat >blob; sum=$(sha256sum blob | cut -c-64); mv blob layout/blobs/sha256/$sum
  echo '{"mediaType": "application/vnd.oci.'$1'", "digest": "sha256:'$sum'"'$2'}'
}
manifest() { echo '{"config": '$1', "layers": ['$2']}' | blob image.manifest.v1+json "$3"; }
layer=$(tar c Dockerfile | blob image.layer.v1.tar)
id=$(echo $layer | cut -d '"' -f 8)
platform='"os": "linux", "architecture": "'$(docker version -f '{{.Server.Arch}}')'"'
config=$(echo '{'$platform', "rootfs": {"type": "layers", "diff_ids": ["'$id'"]}}' | blob image.config.v1+json)
image=$(manifest "$config" "$layer" ', "annotations": {"io.containerd.image.name": "bare:1"}')
attachment=$(manifest "$(echo {} | blob empty.v1+json)" "$(seq 200000 | blob image.layer.v1.tar)")
echo '{"manifests": ['$attachment, $image']}' >layout/index.json
"#;

#[test]
fn an_image_of_other_tools_loads_and_its_children_get_a_full_history() {
    let Some(user) = Workstation::start(&[]) else { return };
    user.write("Dockerfile", "FROM bare:1\nCOPY Dockerfile /copy\n");
    user.write("layout.sh", LAYOUT);
    assert_eq!(user.must("sh layout.sh && tar -C layout -c . | docker load -q"), "Loaded image: bare:1");
    for derive in [
        "docker build -q .",
        "DOCKER_BUILDKIT=0 docker build -q .",
        "docker commit $(docker create bare:1 x)",
    ] {
        assert_eq!(user.must(&format!("docker history -q $({derive}) | wc -l")), "2", "{derive}");
    }
}
