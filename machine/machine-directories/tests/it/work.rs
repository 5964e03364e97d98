//! Runs real programs on a share, as the user and as root. `cargo xtask test --long` installs the dependencies of the
//! ignored tests and runs them.

use crate::mounted::{Mounted, USER, as_user, sh};

fn succeeds(script: &str, expected: &str) {
    for dir in Mounted::each(false) {
        for uid in [USER, 0] {
            let script = format!("mkdir {uid}; cd {uid}; export HOME=$PWD; {script}");
            assert_eq!(as_user(uid, || sh(&dir.there, &script)), expected, "as {uid}");
        }
    }
}

const GIT: &str = "git() { command git -c user.name=t -c user.email=t@localhost \"$@\"; }";

#[test]
fn git_tar_and_chown_work() {
    let script = format!(
        "{GIT}; git init -q r; cd r; seq 5000 > a; git add a; git commit -qm a; git gc -q; git fsck
        git clone -q . ../clone; echo b > a; git status --short; cd ..
        mkdir -p t/fixed; echo x > t/fixed/f; chmod 444 t/fixed/f; chmod 555 t/fixed; tar cf t.tar t r
        mkdir out; tar xpf t.tar -C out; tar df t.tar -C out; stat -c %a out/t/fixed
        chown -R 1000:1000 .; find . ! -uid 1000"
    );
    succeeds(&script, " M a\n555\n");
}

#[test]
fn git_accepts_the_users_own_checkout() {
    for dir in Mounted::each(false) {
        let hook = "printf '#!/bin/sh\\nexit 1\\n' > .git/hooks/pre-commit";
        sh(
            &dir.here,
            &format!(
                "{GIT}; git init -q r; cd r; echo 1 > a; git add a; git commit -qm a; mkdir -p .git/hooks; {hook}"
            ),
        );
        let script = format!(
            "{GIT}; cd r; git status --short; echo 2 > a; git commit -qam b; git rev-list --count HEAD"
        );
        assert_eq!(sh(&dir.there, &script), "2\n");
    }
}

#[test]
fn sqlite_works_with_several_writers() {
    let script = r#"cat > write.py <<'END'
import sqlite3, sys
db = sqlite3.connect(sys.argv[1], timeout=60, isolation_level=None)
db.execute("pragma synchronous=off")
for statement in sys.argv[3:] * int(sys.argv[2]):
    for row in db.execute(statement): print(*row)
END
for mode in delete wal; do
    python3 -S write.py $mode 1 "pragma journal_mode=$mode" 'create table t(a)'
    python3 -S write.py $mode 30 'insert into t values(randomblob(3000))' & python3 -S write.py $mode 30 'insert into t values(1)'
    wait $!
    python3 -S write.py $mode 1 'select count(*) from t' 'pragma integrity_check'
done"#;
    succeeds(script, "delete\n60\nok\nwal\n60\nok\n");
}

#[test]
#[ignore = "needs the package npm"]
fn npm_ci_works() {
    let script = r#"mkdir tool app; cd tool; printf '#!/usr/bin/env node\nconsole.log("ran")\n' > cli.js
        echo '{"name":"tool","version":"1.0.0","bin":"cli.js"}' > package.json; npm pack -s > /dev/null; cd ../app
        echo '{"dependencies":{"tool":"file:../tool/tool-1.0.0.tgz"}}' > package.json
        for command in install ci; do npm $command -s --offline --no-audit --no-update-notifier; done; node_modules/.bin/tool"#;
    succeeds(script, "ran\n");
}

/// Mounts the unpacked PostgreSQL and its libraries as an overlay on `/usr`, visible only to this test.
fn mount_postgresql() {
    let initdb = test_kit::installed("initdb-17").expect("xtask has unpacked PostgreSQL");
    let initdb = initdb.canonicalize().expect("the link leads to it");
    let usr = initdb.ancestors().find(|dir| dir.ends_with("usr")).expect("it is below usr");
    assert!(test_kit::own_mounts(), "mounting needs root");
    sh(usr, "mount -t overlay -o lowerdir=.:/usr overlay /usr");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn postgresql_initialises_a_directory_that_root_gave_it() {
    mount_postgresql();
    for dir in Mounted::each(false) {
        sh(&dir.here, "mkdir data");
        // initdb refuses root, and a uid without a name.
        as_user(0, || sh(&dir.there, "chown -R 65534:65534 data"));
        let script = "PATH=/usr/lib/postgresql/17/bin:$PATH; initdb -D data > /dev/null
            echo 'select 6 * 7' | postgres --single -D $PWD/data postgres | grep -c '\"42\"'; stat -c '%u %a' data";
        assert_eq!(as_user(65534, || sh(&dir.there, script)), "1\n65534 700\n");
    }
}
