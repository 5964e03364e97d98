//! Tests mount plans on a fake host that has the same symlinks as our image. The tests of `hostos-units` compare the
//! effect of plans with systemd's behaviour.

use unit_file::{Specifiers, UnitFile};

use super::*;
use crate::config::Section;
use crate::config::service::ServiceConfig;
use crate::options::Options;

const DIRECTORIES: &str =
    "/var/home/core /var/roothome /var/opt/app /var/lib/a /var/jail/etc /sys/fs/cgroup /proc/sys /dev /etc";
const LINKS: [(&str, &str); 6] = [
    ("/home", "var/home"),
    ("/root", "var/roothome"),
    ("/opt", "var/opt"),
    ("/loop", "loop"),
    ("/var/jail/up", "../../../etc"),
    ("/var/opt/app/config", "/etc"),
];

fn inspect(path: &Path) -> Result<Option<Node>, String> {
    if let Some((_, target)) = LINKS.iter().find(|(link, _)| path == Path::new(link)) {
        return Ok(Some(Node::Link(target.into())));
    }
    if path == Path::new("/dev/log") {
        return Ok(Some(Node::File));
    }
    Ok(DIRECTORIES.split(' ').any(|known| Path::new(known).starts_with(path)).then_some(Node::Directory))
}

fn plan(keys: &str) -> Result<MountPlan, String> {
    let text = format!("[Service]\nExecStart=/bin/true\n{}\n", keys.replace(' ', "\n"));
    let file = UnitFile::parse(&text).expect("a unit file");
    let name = "a.service".parse().expect("valid");
    let options = Options::system();
    let config =
        ServiceConfig::parse(&Section::new(&file, "Service", &name, &Specifiers::default()), &options)?;
    let request =
        Request::new(&config, &options, Path::new("/tmp/a"), Path::new("/run/credentials/a.service"));
    request.expect("the keys need mounts").plan(&inspect)
}

fn access(keys: &str) -> String {
    let describe = |(path, restriction): &(PathBuf, Restriction)| {
        format!("{}:{}", path.display(), if restriction.read_only { "ro" } else { "rw" })
    };
    plan(keys).expect("a plan").restrictions.iter().map(describe).collect::<Vec<_>>().join(" ")
}

#[test]
fn the_strictest_rule_for_a_path_counts() {
    assert_eq!(
        access("ProtectSystem=strict ProtectKernelTunables=yes"),
        "/:ro /dev:rw /proc:rw /proc/sys:ro /sys/fs/cgroup:rw"
    );
    assert_eq!(access("ReadOnlyPaths=/opt/ ReadWritePaths=/var/opt"), "/var/opt:ro");
}

#[test]
fn homes_stay_protected_below_a_writable_var() {
    assert_eq!(
        access("ProtectSystem=strict ProtectHome=read-only ReadWritePaths=/var"),
        "/:ro /dev:rw /proc:rw /sys:rw /var:rw /var/home:ro /var/roothome:ro"
    );
}

#[test]
fn links_are_resolved_as_the_unit_sees_them() {
    assert_eq!(access("BindPaths=/opt/app:/var/lib/a ReadOnlyPaths=/var/lib/a/config"), "/etc:ro");
    assert_eq!(access("RootDirectory=/var/jail ReadOnlyPaths=+/up ReadWritePaths=/var/lib"), "/etc:ro");
    assert_eq!(access("RootDirectory=/var/jail ReadOnlyPaths=/var/jail/etc"), "/etc:ro");
}

#[test]
fn mount_points_are_created_after_the_mount_above_them() {
    let plan =
        plan("BindPaths=/dev/log:/opt/log TemporaryFileSystem=/var:ro ProtectHome=yes").expect("a plan");
    let expected = [
        Step::Mount("/var".into(), Source::Tmpfs("mode=0755".into())),
        Step::Create("/var/opt".into(), Node::Directory),
        Step::Create("/var/opt/log".into(), Node::File),
        Step::Mount("/var/opt/log".into(), Source::Bind { from: "/dev/log".into(), recursive: true }),
    ];
    assert_eq!(plan.steps, expected);
}

#[test]
fn errors_name_the_path() {
    for key in ["BindPaths", "ReadOnlyPaths", "InaccessiblePaths", "NoExecPaths", "RootDirectory"] {
        for path in ["/opt/absent", "/loop"] {
            let error = plan(&format!("{key}={path}")).expect_err("no such path");
            assert!(error.starts_with(path), "{key}: {error}");
        }
    }
    assert_eq!(access("BindReadOnlyPaths=-/absent:/etc ReadOnlyPaths=-/absent"), "");
}
