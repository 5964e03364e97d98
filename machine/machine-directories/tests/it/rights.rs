//! Tests modes and owners with an unprivileged server.

use std::fs::{self, File};
use std::thread;
use std::time::{Duration, Instant};

use crate::mounted::{Mounted, USER, as_user, sh};

#[test]
fn root_is_not_held_back_by_modes() {
    let script = "echo 1 > f; chmod 444 f; echo 2 >> f; mkdir -m 555 d d/e; echo 3 > d/f; mv d/e e; ln -s f d/l
        chmod 201 f; chown 5:6 f; chmod 0 d; cat f d/f; chown -h 7:8 d/l; mkfifo p; chown 9:9 p; chmod 4755 d/f
        mkdir g; chown :12 g; chmod 2775 g; mkdir g/d; touch g/f; rm d/l; ln -s f d/l2; chown -h 7:8 d/l2; mv d/l2 g
        stat -c '%n %a %u:%g' f d d/f e p g/*";
    for dir in Mounted::each(false) {
        let local = dir.beside("local");
        assert_eq!(as_user(0, || sh(&dir.there, script)), as_user(0, || sh(&local, script)));
        assert_eq!(
            sh(&dir.here, "find . ! -uid 1000 -o -perm /6000"),
            "",
            "all is the user's, nothing set-uid"
        );
        dir.server.iter().for_each(|_| dir.change("mkdir -p x/y; echo 4 > x/y/f; chmod 0 x/y/f x/y x"));
        dir.server
            .iter()
            .for_each(|_| assert_eq!(as_user(0, || sh(&dir.there, "cat x/y/f; rm -r x")), "4\n"));
    }
}

#[test]
fn owners_outlast_the_server() {
    let Some(dir) = Mounted::virtiofs() else { return };
    let list = "stat -c '%n %a %u:%g' f d d/l";
    let script = format!("mkdir d; touch f; ln -s f l; chown -h 5:6 f d l; mv l d; chmod 4100 f; {list}");
    let expected = as_user(0, || sh(&dir.there, &script));
    assert_eq!(expected, "f 4100 5:6\nd 755 5:6\nd/l 777 5:6\n");
    let source = dir.here.clone();
    let Some(other) = as_user(0, Mounted::virtiofs) else { return };
    as_user(USER, || other.server.as_ref().expect("virtiofs").add(2, &source, true, &[])).expect("shared");
    assert_eq!(as_user(0, || sh(&other.root.join("2"), list)), expected);
}

#[test]
fn the_users_files_are_the_users_and_open_to_every_container() {
    for dir in Mounted::each(false) {
        sh(&dir.here, "echo 1 > f; chmod 600 f");
        assert_eq!(as_user(0, || sh(&dir.there, "stat -c %u:%g . f")), "1000:1000\n1000:1000\n");
        let script = "echo 2 >> f; cat f; mkdir d; echo x > d/new; stat -c %u:%g d/new";
        assert_eq!(as_user(33, || sh(&dir.there, script)), "1\n2\n33:33\n");
        assert_eq!(sh(&dir.there, "stat -c %u . f"), "1000\n1000\n");
    }
}

/// Runs long enough for temporary ownerships to expire.
#[test]
fn another_uid_is_never_denied_while_changes_are_replayed_and_root_looks() {
    let Some(dir) = Mounted::virtiofs() else { return };
    dir.change("mkdir d; echo 1 | tee d/shared d/private; chmod 600 d/private");
    let here = &dir.here;
    let there = &dir.there;
    let use_files = || {
        for name in ["d/shared", "d/private"] {
            File::options().append(true).open(there.join(name)).expect(name);
        }
        fs::create_dir(there.join("d/own"))
            .and_then(|()| fs::remove_dir(there.join("d/own")))
            .expect("d/own");
    };
    as_user(33, use_files);
    let start = Instant::now();
    let repeat = |uid, work: &dyn Fn()| {
        while start.elapsed() < Duration::from_millis(2500) {
            as_user(uid, work);
        }
    };
    let edit = || {
        for name in ["d/shared", "d/private", "d/new"] {
            fs::write(here.join(name), "2").expect("written");
        }
        fs::remove_file(here.join("d/new")).expect("removed");
        thread::sleep(Duration::from_millis(2));
    };
    thread::scope(|scope| {
        scope.spawn(|| repeat(USER, &edit));
        scope.spawn(|| repeat(0, &|| drop(there.join("d/shared").metadata())));
        repeat(33, &use_files);
    });
    dir.settle();
    assert_eq!(sh(&dir.there, "stat -c '%u %a' d d/shared d/private"), "1000 755\n1000 644\n1000 600\n");
}

#[test]
fn access_follows_the_mode() {
    for dir in Mounted::each(false) {
        sh(&dir.here, "touch plain tool fixed; chmod 755 tool; chmod 444 fixed");
        let script =
            "for f in plain tool deep; do env test -x $f && echo $f; done; env test -w fixed || echo no";
        assert_eq!(sh(&dir.there, script), "tool\ndeep\nno\n");
        assert_eq!(as_user(0, || sh(&dir.there, script)), "tool\ndeep\n");
    }
}

#[test]
fn hard_links_are_one_file() {
    for dir in Mounted::each(false) {
        let script =
            "touch h; stat -c %h h; ln h h2; stat -c %h h; chmod 600 h2; stat -c %a h; rm h2; stat -c %h h";
        assert_eq!(sh(&dir.there, script), "1\n2\n600\n1\n");
    }
}
