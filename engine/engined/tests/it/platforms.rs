//! Tests images for a foreign CPU architecture without an emulator. It covers cross builds, their image index, and the
//! messages that appear when such an image is run.

use crate::current_client::Workstation;
use crate::registries::Registry;

const BOTH: &str = "--platform linux/arm64,linux/amd64";
const CROSS: &str = "FROM --platform=$BUILDPLATFORM busybox AS build\nRUN cat /proc/sys/kernel/random/uuid >/shared\n\
    ARG BUILDARCH TARGETARCH\nRUN mkdir -p /out/a && echo $BUILDARCH to $TARGETARCH >/out/a/arch && cp /shared /out\n\
    FROM scratch\nCOPY --from=build /out /\nCMD [\"/none\"]\n";
/// Defines `arch_in [OPTION…] IMAGE`, which prints the image's `/a/arch` without running it.
const ARCH_IN: &str =
    "arch_in() { c=$(docker create \"$@\"); docker cp $c:/a/arch - | tar -xO; docker rm $c >&2; }";

#[test]
fn two_platforms_are_pushed_as_one_index() {
    let Some(user) = Workstation::start(&["docker-registry"]) else { return };
    let _registry = Registry::start_with_password(&user.engine, 5000);
    let app = "127.0.0.1:5000/app";
    user.write("c/Dockerfile", CROSS);
    let build = format!("docker build {BOTH} -t {app} --push --iidfile id --metadata-file metadata c");
    user.prints(&build, false, &["[linux/arm64 build 3/3]", "failed to push 127.0.0.1:5000/app:latest"]);
    user.must(&format!("echo secret | docker login -u user --password-stdin 127.0.0.1:5000; {build}"));
    let format = "{{.Manifest.Digest}}{{range .Manifest.Manifests}} {{.Platform.Architecture}}{{end}}";
    let inspect =
        |name: &str| user.must(&format!("docker buildx imagetools inspect --format '{format}' {name}"));
    let index = inspect(app);
    let digest = index.strip_suffix(" amd64 arm64").expect(&index);
    user.must(&format!("grep '\"containerimage.digest\": \"{digest}\"' metadata"));
    assert_eq!(user.must(&format!("{ARCH_IN}; arch_in $(cat id)")), "amd64 to amd64");

    // The engine keeps both platforms under the image's name, even after a prune and retagging.
    user.must(&format!("docker image prune -f; docker tag {app} {app}:again; docker push {app}:again"));
    assert_eq!(inspect(&format!("{app}:again")), index);
    let arm64 = format!("{ARCH_IN}; arch_in --pull never --platform linux/arm64 {app}");
    assert_eq!(user.must(&arm64), "amd64 to arm64");
    user.prints(&format!("docker push --platform linux/amd64 {app}"), false, &["pushed together"]);
    assert_eq!(user.must(&format!("docker rmi {app} {app}:again >&2; docker images -aq | wc -l")), "1");

    // With either builder, using the arm64 variant as a base image does not change which variant the name refers to.
    user.write("child/Dockerfile", &format!("FROM {app}\nLABEL child=yes\n"));
    user.must(&format!("docker pull {app}"));
    for builder in ["DOCKER_BUILDKIT=1", "DOCKER_BUILDKIT=0"] {
        user.must(&format!("{builder} docker build --platform linux/arm64 -t child child"));
        let both = format!("{ARCH_IN}; arch_in child; arch_in {app}");
        assert_eq!(user.must(&both), "amd64 to arm64\namd64 to amd64", "{builder}");
    }
    user.must(&format!("docker pull --platform linux/arm64 {app}"));
    assert_eq!(user.must(&arm64), "amd64 to arm64");
}

#[test]
fn each_platform_has_its_own_files() {
    let Some(user) = Workstation::start(&[]) else { return };
    user.write("c/Dockerfile", CROSS);
    user.must(&format!(
        "docker build --no-cache {BOTH} -o out -o type=tar,dest=out.tar c
         mkdir unpacked; tar -C unpacked -xf out.tar; diff -r out unpacked; cmp out/*/shared"
    ));
    let expected = "linux_amd64/a/arch:amd64 to amd64\nlinux_arm64/a/arch:amd64 to arm64";
    assert_eq!(user.must("cd out; grep to */a/arch"), expected);

    user.write("child/Dockerfile", "FROM parent\n");
    user.write(
        "docker-bake.json",
        r#"{"target": {
            "parent": {"context": "c", "platforms": ["linux/amd64", "linux/arm64"]},
            "child": {"context": "child", "platforms": ["linux/amd64", "linux/arm64"],
                      "contexts": {"parent": "target:parent"}, "output": ["baked"]}}}"#,
    );
    assert_eq!(user.must("docker buildx bake child >&2; cd baked; grep to */a/arch"), expected);
    user.prints("docker build -o type=oci,dest=oci.tar c", false, &["\"oci\" is not supported"]);
    user.prints("docker build --cache-to type=local,dest=cache c", false, &["use type=inline"]);

    user.must("docker build --platform linux/arm/v7 -t narrow c");
    user.prints("docker create --pull never --platform linux/arm64 narrow", false, &["actual: linux/arm/v7"]);

    user.write("classic/Dockerfile", "FROM scratch\nCOPY Dockerfile /\n");
    for arch in ["amd64", "arm64"] {
        let build = format!("DOCKER_BUILDKIT=0 docker build -q --platform {arch} classic");
        assert_eq!(user.must(&format!("docker inspect -f '{{{{.Architecture}}}}' $({build})")), arch);
    }
}

#[test]
fn a_foreign_program_fails_with_the_cause_and_the_setting() {
    let Some(user) = Workstation::start(&[]) else { return };
    // The header of an arm64 object file, which matches no emulator registered on this computer.
    user.must(
        r"printf '\177ELF\2\1\1\0\0\0\0\0\0\0\0\0\1\0\267\0' >foreign; printf '#!/foreign\n' >script
          chmod +x foreign script",
    );
    user.write(
        "Dockerfile",
        "FROM --platform=$BUILDPLATFORM busybox AS image\nCOPY foreign script /\nFROM image\nRUN [\"/foreign\"]\n",
    );
    user.must("docker build --platform linux/arm64 --target image -t foreign .");
    let explained =
        ["the program is for linux/arm64 and this machine is linux/amd64", "rmachine set --emulate"];
    user.must("docker run -d --name running --network none foreign sleep 999");
    for line in [
        "docker run --platform linux/arm64 foreign /foreign",
        "docker run --init foreign /script",
        "docker exec running /foreign",
        "docker build .",
    ] {
        user.prints(line, false, &explained);
    }
    user.prints(
        "docker run foreign true",
        true,
        &["The requested image's platform (linux/arm64) does not match"],
    );
}
