//! Tests that etcd's tools read our snapshots, and that both kvd and etcd bootstrap from them.

use crate::process::{KVD, Layout, Member, etcdctl, has, serves};

fn text(endpoint: &str, args: &[&str]) -> String {
    let output = etcdctl(endpoint, args, "");
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

/// Saves a snapshot of a member, and checks the status that etcdctl reports for the file.
fn save(member: &Member, file: &str) {
    text(&member.client, &["snapshot", "save", file]);
    let status = text(&member.client, &["snapshot", "status", file, "-w", "json"]);
    assert!(status.contains("\"revision\":3,"), "{status}");
}

#[test]
fn snapshots_move_a_cluster_from_etcd_to_ours_and_back() {
    if !has("etcdctl") || !has("etcd") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let layouts = ["one", "two", "three"].map(|name| Layout::new(name, dir.path()));
    let cluster = |layout: &Layout| format!("{}={}", layout.name, layout.peer);
    let file = |name: &str| dir.path().join(name).to_string_lossy().into_owned();

    let one = Member::start("etcd", &layouts[0], &["--initial-cluster", &cluster(&layouts[0])]);
    serves(&one.client);
    text(&one.client, &["put", "k", "v1"]);
    text(&one.client, &["put", "k", "v2"]);
    for command in
        [&["user", "add", "root:r"][..], &["user", "grant-role", "root", "root"], &["auth", "enable"]]
    {
        text(&one.client, command);
    }
    let root = ["--user", "root:r"];
    text(&one.client, &[&["auth", "disable"][..], &root].concat());
    save(&one, &file("etcds"));

    let more = ["--initial-cluster", &cluster(&layouts[1]), "--initial-snapshot", &file("etcds")];
    let two = Member::start(KVD, &layouts[1], &more);
    serves(&two.client);
    assert_eq!(text(&two.client, &["get", "k", "--rev=2"]), "k\nv1\n");
    assert_eq!(text(&two.client, &["user", "list"]), "root\n");
    save(&two, &file("ours"));

    let Layout { name, peer, data, .. } = &layouts[2];
    let data = data.to_string_lossy();
    let initial_members = cluster(&layouts[2]);
    let layout = ["--data-dir", &data, "--name", name, "--initial-cluster", &initial_members];
    let restore = ["snapshot", "restore", &file("ours"), "--initial-advertise-peer-urls", peer];
    text(&two.client, &[&restore[..], &layout].concat());
    let three = Member::start("etcd", &layouts[2], &["--initial-cluster", &initial_members]);
    serves(&three.client);
    assert_eq!(text(&three.client, &["get", "k"]), "k\nv2\n");
    assert_eq!(text(&three.client, &["get", "k", "--rev=2"]), "k\nv1\n");
    text(&three.client, &["auth", "enable"]);
    assert_eq!(text(&three.client, &[&["get", "k"][..], &root].concat()), "k\nv2\n");
}

#[test]
fn directories_restored_by_etcdctl_are_imported_unless_an_etcd_ran_on_them() {
    if !has("etcdctl") || !has("etcd") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let file = dir.path().join("snapshot").display().to_string();
    let [source, used, a, b] = ["source", "used", "a", "b"].map(|name| Layout::new(name, dir.path()));
    let source = crate::kvctl::alone(&source, &[]);
    text(&source.client, &["put", "k", "v1"]);
    text(&source.client, &["put", "k", "v2"]);
    save(&source, &file);
    let restore = |it: &Layout, cluster: &str| {
        let flags =
            ["--name", &it.name, "--initial-cluster", cluster, "--initial-advertise-peer-urls", &it.peer];
        text(
            &source.client,
            &[&["snapshot", "restore", &file, "--data-dir", &it.data.to_string_lossy()][..], &flags].concat(),
        );
    };

    let mut members = [&a, &b].map(|layout| {
        restore(layout, &format!("a={},b={}", a.peer, b.peer));
        Member::start(KVD, layout, &[])
    });
    serves(&a.client);
    assert_eq!(text(&a.client, &["get", "k"]), "k\nv2\n");
    assert_eq!(text(&a.client, &["put", "k", "v3"]), "OK\n");
    std::fs::remove_dir_all(b.data.join("member.etcd")).expect("etcd's files were kept");
    members.iter_mut().for_each(Member::restart);
    for member in &members {
        serves(&member.client);
        assert_eq!(text(&member.client, &["get", "k"]), "k\nv3\n");
    }

    let cluster = format!("used={}", used.peer);
    restore(&used, &cluster);
    serves(&Member::start("etcd", &used, &["--initial-cluster", &cluster]).client);
    assert!(Member::start(KVD, &used, &[]).error_output().contains("holds the data of an etcd"));
    assert!(used.data.join("member/snap/db").exists());
}

#[test]
fn a_restored_snapshot_goes_where_the_member_directory_goes() {
    let Some(kvctl) = crate::kvctl::program() else { return };
    let kvctl = kvctl.display().to_string();
    let dir = tempfile::tempdir().expect("temporary directory");
    let shell = |script: &str| {
        let output = std::process::Command::new("sh").args(["-ec", script]).current_dir(dir.path()).output();
        assert!(output.as_ref().is_ok_and(|it| it.status.success()), "{script}: {output:?}");
    };
    let layout = Layout::new("a", dir.path());
    let mut member = crate::kvctl::alone(&layout, &[]);
    text(&member.client, &["put", "k", "v1"]);
    text(&member.client, &["put", "k", "v2"]);
    save(&member, &dir.path().join("saved").to_string_lossy());
    member.kill();
    let served = || text(&crate::kvctl::alone(&layout, &[]).client, &["get", "k"]);

    let peer = &layout.peer;
    let flags =
        format!("--data-dir new --name a --initial-cluster a={peer} --initial-advertise-peer-urls {peer}");
    // The first case reproduces the directory layout of kvctl 0.3.0.
    for (tool, moved) in
        [(&*kvctl, "member/restored"), ("etcdctl", "member"), ("etcdctl", "member"), (&kvctl, "member")]
    {
        shell(&format!("rm -rf new a/member; {tool} snapshot restore saved {flags}; mv new/{moved} a"));
        assert_eq!(served(), "k\nv2\n", "{tool}, {moved}");
        shell("rm -r a/member");
        assert_eq!(served(), "", "{tool}, {moved}");
        shell(&format!("rm -r new; {tool} snapshot restore saved {flags}; cp -a new/member a"));
        assert!(member.error_output().contains("copied over this member's data"), "{tool}");
    }
    shell("rm -r a new/member/restored/member; mv new a");
    assert!(member.error_output().contains("repeat `kvctl snapshot restore`"));
}

#[test]
fn a_restore_begins_another_cluster_under_any_name() {
    let Some(kvctl) = crate::kvctl::program() else { return };
    let dir = tempfile::tempdir().expect("temporary directory");
    let run = |line: &str| {
        crate::kvctl::shown(std::process::Command::new(&kvctl).args(line.split(' ')).current_dir(dir.path()))
    };
    let layout = Layout::new("a", dir.path());
    let cluster_id = || {
        let member = crate::kvctl::alone(&layout, &[]);
        run(&format!("--endpoints {} snapshot save saved", member.client));
        let status = text(&member.client, &["endpoint", "status", "-w", "fields"]);
        drop(member);
        std::fs::remove_dir_all(&layout.data).expect("removed");
        status.lines().find(|line| line.contains("ClusterID")).expect("reported").to_owned()
    };
    let before = cluster_id();
    let peer = &layout.peer;
    let alias = layout.peer.replace("127.0.0.1", "localhost");
    let said = run(&format!(
        "snapshot restore saved --data-dir a --initial-cluster default={peer} --initial-advertise-peer-urls {alias}"
    ));
    assert!(said.contains("restored snapshot"), "{said}");
    let two = format!("--initial-cluster=a={peer},b={}", Layout::new("b", dir.path()).peer);
    assert!(Member::start(KVD, &layout, &[&two]).error_output().contains("would not join"));
    assert_ne!(cluster_id(), before);

    std::fs::write(dir.path().join("empty"), "").expect("written");
    assert!(run("snapshot restore empty --skip-hash-check").contains("cannot be restored"));
    assert!(run("snapshot restore saved --wal-dir .").contains("exists"));
}

#[test]
fn a_backup_prefers_a_member_with_a_leader_and_warns_otherwise() {
    let Some(kvctl) = crate::kvctl::program() else { return };
    let dir = tempfile::tempdir().expect("temporary directory");
    let save = |endpoints: &str| {
        let mut command = std::process::Command::new(&kvctl);
        crate::kvctl::shown(
            command.args(["--endpoints", endpoints, "snapshot", "save"]).arg(dir.path().join("saved")),
        )
    };
    let (_, mut members) = crate::cluster::three(dir.path(), &[]);
    serves(&members[0].client);
    members[1..].iter_mut().for_each(Member::kill);
    let lonely = &members[0].client;
    crate::process::eventually("it warns", std::time::Duration::from_secs(30), || {
        test_kit::contains(&save(lonely), "follows no leader")
    });
    let healthy = crate::kvctl::alone(&Layout::new("healthy", dir.path()), &[]);
    let said = save(&format!("{lonely},{}", healthy.client));
    assert!(said.contains("Snapshot saved") && !said.contains("warning"), "{said}");
}
