//! Follows the manual's first page as an ordinary user: `create`, `use`, `docker compose up --build`, and everyday
//! tasks.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use system_tests::{Web, Workstation, busybox, eventually, processes_naming, ran};

const LIMIT: Duration = Duration::from_secs(60);

/// The script that sets up the project. Its web service renders a page from a source file, a database row and a
/// response from the workstation.
const PROJECT: &str = r#"
    mkdir -p shop/src; cd shop
    echo first > src/page; echo 5432 > db.conf
    printf '%s\n' 'FROM scratch' 'ADD root.tar /' 'COPY serve /' 'CMD ["sh", "/serve"]' > Dockerfile
    cat > serve <<'END'
until row=$(wget -qO- db:5432/rows) && host=$(wget -qO- "host.docker.internal:$CALLBACK/"); do sleep 0.5; done
httpd -h /tmp
while :; do read -r page < /src/page; echo $page $row $host > /tmp/index.html; sleep 0.5; done
END
    cat > compose.yaml <<'END'
services:
  web:
    build: .
    image: shop
    init: true
    restart: always
    ports: ["${PORT}:80"]
    environment: {CALLBACK: "${CALLBACK}"}
    volumes: ["./src:/src:ro"]
  db:
    image: shop
    pull_policy: never
    init: true
    restart: always
    user: "999"
    command: sh -ec '[ -e /data/rows ] || echo row > /data/rows; exec httpd -f -h /data -p $$(cat /db.conf)'
    volumes: ["./data:/data", "./db.conf:/db.conf:ro"]
END
"#;

#[test]
fn three_commands_run_a_compose_project_as_an_ordinary_user() -> Result<()> {
    let mut here = Workstation::unprivileged()?;
    // A full test run has built the packages, so install them. When this test runs alone, it uses the built programs
    // directly.
    if let Some(packages) = std::env::var_os("RMACHINE_PACKAGES") {
        here.install(Path::new(&packages))?;
    }
    let callback = Web::serve([("/".to_owned(), "workstation".to_owned())].into())?;
    let port = test_kit::free_port();
    here.sh(&format!("{PROJECT}\nprintf 'PORT={port}\\nCALLBACK={}\\n' > .env", callback.port()))?;
    let shop = here.home().join("shop");
    fs::copy(busybox(tempfile::tempdir()?.path())?, shop.join("root.tar"))?;
    let shows = |page: &str| {
        let expected = format!("{page} row workstation\n");
        let get = format!("curl -s --max-time 5 http://localhost:{port}/");
        eventually(&expected, LIMIT, || here.sh(&get).is_ok_and(|text| text == expected))
    };

    here.sh("cd shop; rmachine create dev; rmachine use dev; docker compose up --build --detach")?;
    shows("first")?;
    ensure!(fs::metadata(shop.join("data/rows"))?.uid() == here.uid());
    let shared =
        here.sh("rmachine mount dev --format json | grep '\"Source\"' | sort | grep -o 'shop[^\"]*'")?;
    ensure!(shared == "shop/data\nshop/db.conf\nshop/src\n", "{shared}");

    // Replace the file by renaming, as editors do when they save.
    here.sh("cd shop/src; echo second > .page; mv .page page")?;
    shows("second")?;

    // Imitate a restart of the workstation, which ends all of rmachine's processes.
    here.sh("rmachine stop dev")?;
    fails_with(&here, "docker ps", "rmachine start dev")?;
    for pid in processes_naming(&here.store().to_string_lossy()) {
        ran(here.as_user("kill").args(["-9", &pid.to_string()]))?;
    }
    here.sh("echo third > shop/src/page; rmachine start dev")?;
    shows("third")?;

    only_what_the_user_names_is_shared(&here)?;
    fails_with(
        &here,
        &format!("docker run --rm -p {}:80 shop true", callback.port()),
        "address already in use",
    )?;

    let host = "docker context inspect --format '{{.Name}} {{.Endpoints.docker.Host}}'";
    let renamed = here.sh(&format!("rmachine rename dev work; {host}; docker version >&2"))?;
    ensure!(renamed == format!("rmachine-work unix://{}/docker.sock\n", here.machine_dir("work").display()));
    ensure!(here.sh("rmachine rm -y work; docker context ls -q")? == "default\n");
    Ok(())
}

fn only_what_the_user_names_is_shared(here: &Workstation) -> Result<()> {
    let plant = "mkdir -p .ssh private; cd shop; docker compose exec db ln -s ../../private /data/planted";
    here.sh(plant)?;
    fails_with(here, "docker create -v ~/shop/data/planted:/x shop", "a container may have created")?;
    fails_with(here, "docker create -v ~/.ssh:/x shop", "holds your keys")?;
    fails_with(here, "docker create --mount type=bind,src=$HOME/no,dst=/x shop", "path does not exist")?;
    fails_with(here, "rmachine mount -u ~/shop/src dev", "shop-web-1")?;
    let socket = "docker run --rm -i -v ~/.docker/run/docker.sock:/s shop sh -c 'test -S /s && wc -c'";
    ensure!(here.sh(&format!("echo four | {socket}"))? == "5\n");
    let warned = here.sh("eval $(rmachine env dev); docker create -v ~/private:/x shop 2>&1")?;
    ensure!(warned.contains("is not shared") && warned.contains("rmachine use dev"), "{warned}");
    ensure!(!here.sh("rmachine mount dev")?.contains("private"));
    Ok(())
}

pub(crate) fn fails_with(here: &Workstation, command: &str, part: &str) -> Result<()> {
    let said = here.sh(&format!("! {command} 2>&1"))?;
    ensure!(said.contains(part), "`{command}`: {said}");
    Ok(())
}
