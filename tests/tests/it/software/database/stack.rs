//! Deploys `docs/examples/database` as its guide does, and queries it.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use system_tests::{debian_root, ran};
use test_kit::Wait;

use crate::software::{NODES, Site, TIMEOUT};

/// Where Patroni keeps its keys.
pub const PREFIX: &str = "/service/db/";
pub(super) const PROXY_PORT: u16 = 5432;
/// The port that `direct.yml` publishes.
pub(super) const DIRECT_PORT: u16 = 5433;

const PASSWORD: &str = "correct horse";
/// The packages of the example's Dockerfile, without large dependencies.
const PACKAGES: &str =
    "postgresql-17 patroni python3-etcd haproxy libllvm19- locales- perl- libjson-perl- python3-consul-";
/// The files to leave out of the image, since an emulated machine imports only a few megabytes a second.
const UNUSED: &str = "llvmjit* bitcode gconv perl* man apt* libapt* libdb-* libsqlite* sqv test tests pydoc_data ./var/cache \
    ./var/lib/dpkg ./var/lib/postgresql/17";
/// The timeout and poll intervals for waiting on the database. The timeout must cover `initdb` and two copies of its
/// data. Polls are infrequent, because each poll logs in to the primary, which costs CPU time.
const WAIT: Wait = Wait::up_to(TIMEOUT).backing_off_ms(2000, 8000, 4);

/// Deploys the stack `db` with the output of `cluster cert issue`, and waits until it has all its members.
pub fn deploy(site: &dyn Site, credentials: &str) -> Result<()> {
    site.copy_example("database")?;
    deploy_copy(site, credentials)
}

/// Deploys the copy of the example that is on the workstation.
pub(super) fn deploy_copy(site: &dyn Site, credentials: &str) -> Result<()> {
    import_everywhere(site)?;
    site.sh(NODES[0], &format!("echo '{PASSWORD}' | docker secret create db-password -"))?;
    create_tls_secret(site)?;
    deploy_with(site, credentials)?;
    check(site)?;
    query(site, "create table if not exists rows (id text primary key)").map(drop)
}

pub(super) fn import_everywhere(site: &dyn Site) -> Result<()> {
    std::thread::scope(|scope| {
        let imports = NODES.map(|node| scope.spawn(move || import_image(site, node)));
        imports.into_iter().try_for_each(|import| import.join().expect("an import does not panic"))
    })
}

/// Gives a node the stack's image.
pub fn import_image(site: &dyn Site, node: &str) -> Result<()> {
    let mut tar = Command::new("tar");
    tar.args(UNUSED.split(' ').map(|pattern| format!("--exclude={pattern}")));
    let archive = tempfile::NamedTempFile::new()?;
    tar.args(["--numeric-owner", "-cf"]).arg(archive.path()).arg(".").current_dir(root()?);
    ran(&mut tar)?.stdout_if_ok("tar")?;
    site.import(node, archive.path(), "localhost/database:17")
}

/// Replaces the certificate, and waits until every member has the new one.
pub fn renew(site: &dyn Site, credentials: &str) -> Result<()> {
    deploy_with(site, credentials)?;
    for node in NODES {
        WAIT.try_until("a member has the new certificate", || {
            ensure!(in_member(site, node, "cat /run/secrets/store")? == credentials.trim_end(), "not {node}");
            Ok(())
        })?;
    }
    check(site)
}

/// Waits until the proxy leads to a primary with two synchronous standbys.
pub fn check(site: &dyn Site) -> Result<()> {
    let standbys =
        "select count(*) from pg_stat_replication where state = 'streaming' and sync_state = 'sync'";
    query(site, &format!("do $$ begin assert ({standbys}) = 2; end $$")).map(drop)
}

/// Returns a manager's own certificate in the format of `cluster cert issue`, for stores that do not support
/// application certificates.
pub fn node_credentials(site: &dyn Site) -> Result<String> {
    let files = site.as_root(NODES[0], "cd /var/lib/fleet/tls && cat cert.pem ca.pem key.pem")?;
    Ok(format!("Endpoints: {}\n{files}\n", endpoints(site, 2379)?))
}

/// The URLs of this port on all nodes.
pub(super) fn endpoints(site: &dyn Site, port: u16) -> Result<String> {
    let urls = NODES.iter().map(|node| Ok(format!("https://{}:{port}", site.address(node)?)));
    Ok(urls.collect::<Result<Vec<_>>>()?.join(","))
}

/// The node of the primary.
pub(super) fn primary(site: &dyn Site) -> Result<String> {
    query(site, "select pg_read_file('/etc/hostname') from pg_current_wal_lsn()")
}

/// Runs a command in a node's Patroni container.
pub(super) fn in_member(site: &dyn Site, node: &str, command: &str) -> Result<String> {
    site.sh(node, &format!("docker exec $(docker ps -qf name=db_patroni) {command}"))
}

/// Repeats a statement through the proxy until it succeeds.
pub(super) fn query(site: &dyn Site, sql: &str) -> Result<String> {
    query_through(site, NODES[0], sql)
}

/// Runs a [`query`] through the published port of a given node.
pub(super) fn query_through(site: &dyn Site, node: &str, sql: &str) -> Result<String> {
    let mut command = client(site)?;
    let mut output = String::new();
    command.args(["query", &site.endpoint(node, PROXY_PORT)?.to_string(), sql]);
    WAIT.try_until(sql, || ran(&mut command)?.stdout_if_ok("the query").map(|it| output = it))
        .with_context(|| logs(site))?;
    Ok(output.trim_end().to_owned())
}

/// Builds the command that runs `client.py` on the workstation.
pub(super) fn client(site: &dyn Site) -> Result<Command> {
    let mut command = site.client("chroot");
    command
        .arg(root()?)
        .args(["/usr/bin/python3", "-IBc", include_str!("client.py")])
        .env("SLOWDOWN", site.slowdown().to_string())
        .env("PGPASSWORD", PASSWORD);
    Ok(command)
}

/// Returns the end of the newest containers' logs, for an error message.
pub(super) fn logs(site: &dyn Site) -> String {
    let script = "for id in $(docker ps -qn 3 -f name=db_); do docker logs -t --tail 30 $id 2>&1; done";
    NODES
        .map(|node| format!("--- {node}\n{}\n", site.sh(node, script).unwrap_or_else(|it| it.to_string())))
        .concat()
}

pub(super) fn create_tls_secret(site: &dyn Site) -> Result<()> {
    let mut openssl = Command::new("openssl");
    openssl.args("req -x509 -newkey rsa:2048 -nodes -subj /CN=db -keyout db.key -out db.crt".split(' '));
    ran(openssl.current_dir(site.dir()))?.stdout_if_ok("openssl")?;
    let key = std::fs::read_to_string(site.dir().join("db.key"))?;
    let certificate = std::fs::read_to_string(site.dir().join("db.crt"))?;
    std::fs::write(site.dir().join("db-tls"), key + &certificate)?;
    site.sh(NODES[0], "docker secret create db-tls - <db-tls").map(drop)
}

fn deploy_with(site: &dyn Site, credentials: &str) -> Result<()> {
    let mut hasher = DefaultHasher::new();
    credentials.hash(&mut hasher);
    let secret = format!("db-store-{:x}", hasher.finish());
    std::fs::write(site.dir().join(&secret), credentials)?;
    std::fs::write(site.dir().join("direct.yml"), include_str!("direct.yml"))?;
    let script = format!(
        "docker secret create {secret} - <{secret}
        STORE_SECRET={secret} docker stack deploy --resolve-image never -c database/stack.yml -c direct.yml db"
    );
    site.sh(NODES[0], &script).map(drop)
}

fn root() -> Result<PathBuf> {
    debian_root("database", &Vec::from_iter(PACKAGES.split(' ')))
}
