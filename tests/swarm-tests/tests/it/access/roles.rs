//! Tests the roles as the guide describes them: each role can do its work, is refused anything more, and appears in the
//! audit log.

use swarm_tests::users::User;

use super::{CURL, DOCKER, ETCDCTL, MANAGER, Team};

const STACK: &str = "version: '3.8'
services:
  web:
    image: shop:1
    command: [sh, -c, 'echo serving; sleep 999']
    stop_signal: KILL
    environment: [PASSWORD=sesame]
    volumes: ['data:/data']
    secrets: [key]
    configs: [site]
    ports: ['8080:80']
volumes: {data: {}}
secrets: {key: {file: stack.yml}}
configs: {site: {file: stack.yml}}";

#[test]
fn each_role_does_its_work_and_no_more() {
    let Some(team) = Team::start() else { return };
    let ana = team.first_administrator();
    an_administrator_enters_machines(&ana);
    let token = ana.must("rmachine cluster user add prod ci --role deploy --ci");
    let ci = User::log_in(&team.desk, "job1", &token);
    ci.must(&format!("cat >stack.yml <<'END'\n{STACK}\nEND"));
    ci.must("docker tag busybox shop:1; rmachine image push --cluster prod shop:1");
    for _ in 0..2 {
        ci.must("eval $(rmachine env --shell sh node1); docker stack deploy --resolve-image never -c stack.yml shop");
    }
    a_reader_sees_no_secrets(&ana);
    a_deployer_reaches_no_host(&team, &ci);
    a_deployer_shares_nothing_with_a_host(&team, &ci);
    a_deployer_replaces_no_image_of_a_host(&team, &ci);
    User::log_in(&team.desk, "job2", &token).must(&format!("{DOCKER} stack rm shop"));

    for entry in [
        "ci *deploy *192.168.77.3 *node1 *DELETE /services/.* (shop_web)",
        "ana *admin .*add user ci with the role deploy",
        "ana *admin .*node2 *POST /containers/create (box)",
        "eve *read .*log in",
        "ci .*(x) .*Type=bind",
        "(engine) .*POST /services/create (agent) .*replicas 0, image busybox.* done",
        "(anonymous) .*log in .*used already",
        "ana *admin *192.168.77.3 *node1 *store: put /greeting",
        "eve *read .*store: Put .*permission denied",
    ] {
        ana.wait_for(&format!("rmachine cluster audit prod | grep -c '{entry}'"), "1");
    }
    for machine in ["node1", "node2"] {
        let entry = format!("ana *admin *192.168.77.3 *{machine} *ssh: log in as");
        ana.wait_for(&format!("rmachine cluster audit prod >audit; grep -q '{entry}' audit"), "");
    }
    let log = ana.must("rmachine cluster audit prod --format json");
    assert!(serde_json::from_str::<Vec<serde_json::Value>>(&log).is_ok() && !log.contains("sesame"), "{log}");
    ana.wait_for("rmachine cluster audit prod | grep -c 'DELETE /services/.*shop_web'", "1");
    the_log_is_bounded(&team, &ana);
}

fn the_log_is_bounded(team: &Team, ana: &User<'_>) {
    for round in ["first", "second"] {
        team.manager.must(&format!(
            r#"curl -fs --unix-socket /run/fleet.sock -d '"{round}"' 'http://fleet/fleet/v1/access/notes?[1-1300]'"#
        ));
        ana.wait_for(&format!("rmachine cluster audit prod | grep -c 'rmachine: {round}'"), "1300");
    }
    let nearly_full = access_core::audit::KEPT - 2 * access_core::audit::BATCH as i64;
    let count = "$(rmachine cluster audit prod | grep -c 'rmachine: ')";
    ana.wait_for(
        &format!("n={count}; [ $n -gt {nearly_full} ] && [ $n -le {} ]", access_core::audit::KEPT),
        "",
    );
    // The flood is in the same part of the log as this older entry of another administrator.
    ana.must("rmachine cluster audit prod --user ana | grep 'add user ci'");
    ana.must("rmachine cluster audit prod --user ci --since 1h | grep shop_web");
}

fn an_administrator_enters_machines(ana: &User<'_>) {
    assert_eq!(ana.must("rmachine ls | grep -c Running"), "2");
    assert_eq!(ana.must("rmachine ssh node1 hostname; rmachine ssh node2 hostname"), "node1\nnode2");
    let on_worker = "eval $(rmachine env --shell sh node2)";
    assert_eq!(ana.must(&format!("{on_worker}; echo four | docker run -i --name box busybox wc -c")), "5");
    ana.must("mkdir -p app .docker; printf 'FROM busybox\\nCOPY . /\\n' >app/Dockerfile");
    ana.must("ln -s $(dirname $(realpath $(command -v docker-current)))/cli-plugins .docker");
    ana.must(&format!("{on_worker}; docker-current buildx build app; docker cp app box:/"));
    ana.must(&format!("{ETCDCTL} put /greeting hello; test ! -e $KEYS/ca-key.pem"));
}

fn a_reader_sees_no_secrets(ana: &User<'_>) {
    let token = ana.must("rmachine cluster user add prod eve --expires 100s");
    let eve = User::log_in(ana.desk, "eve", &token);
    eve.refuses(&format!("rmachine -s other cluster login {token}"), "used already");
    eve.must(&format!("rmachine cluster login --name prod {token}"));
    eve.must("cp $KEYS/cert.pem first.pem; rmachine env --shell sh node1 >env");
    eve.wait_for(&format!("{DOCKER} service logs --raw shop_web | uniq"), "serving");
    for shown in
        [format!("{DOCKER} inspect $({DOCKER} ps -q)"), ". ./env; docker service inspect shop_web".into()]
    {
        let shown = eve.must(&shown);
        assert!(shown.contains("PASSWORD=") && !shown.contains("sesame"), "{shown}");
    }
    assert!(!eve.must(&format!("{DOCKER} config inspect --pretty shop_site")).contains("sesame"));
    assert_eq!(eve.must(&format!("{ETCDCTL} get --print-value-only /greeting")), "hello");
    eve.must("rmachine status --cluster prod | grep node2");
    for request in
        ["put /greeting sesame", "get --prefix /_rmachine/cluster/audit/", "get /_rmachine/backup/settings"]
    {
        eve.refuses(&format!("{ETCDCTL} {request}"), "permission denied");
    }
    eve.refuses(". ./env; docker service rm x", "that needs the role `deploy`");
    for command in ["ssh node1 true", "cluster user add prod x", "cluster audit prod", "cluster token prod"] {
        eve.refuses(&format!("rmachine {command}"), "the role `read` does not allow");
    }
    eve.wait_for(". ./env; docker ps >/dev/null; cmp -s first.pem $KEYS/cert.pem || echo renewed", "renewed");
    eve.must(&format!("{DOCKER} node ls"));
}

fn a_deployer_reaches_no_host(team: &Team, ci: &User<'_>) {
    const CREATE: &str = "service create -d --no-resolve-image --replicas 0";
    team.worker.must("docker volume create -o type=none -o o=bind -o device=/run host-run");
    team.manager.must(&format!("docker {CREATE} --name agent --mount type=bind,src=/run,dst=/h busybox"));
    for (flags, field) in [
        ("--mount type=bind,src=/run,dst=/h", "ContainerSpec.Mounts[0].Type=bind"),
        ("--mount src=host-run,dst=/h", "ContainerSpec.Mounts[0].Source"),
        ("--network host", "TaskTemplate.Networks"),
        ("--cap-add SYS_ADMIN", "ContainerSpec.CapabilityAdd"),
        ("--log-driver syslog", "TaskTemplate.LogDriver"),
        ("-p 22:22", "EndpointSpec.Ports.PublishedPort=22"),
    ] {
        ci.refuses(
            &format!("{DOCKER} {CREATE} --name x {flags} busybox"),
            &format!("the role `deploy` does not allow {field}"),
        );
    }
    for command in ["service rm agent", "service update -d --mount-rm /h agent", "network create plain"] {
        ci.refuses(&format!("{DOCKER} {command}"), "that needs the role `admin`");
    }
    team.manager.must("docker service update -d --mount-rm /h agent");
    ci.refuses(&format!("{DOCKER} service rollback -d agent"), "Type=bind");
}

fn a_deployer_shares_nothing_with_a_host(team: &Team, ci: &User<'_>) {
    const CREATE: &str = "service create -d --no-resolve-image --replicas 0";
    const BIND: &str = "--mount type=bind,src=/run,dst=/h";
    team.manager.must(&format!(
        "echo a | docker secret create api-key -; docker {CREATE} --name tool {BIND} --secret api-key busybox"
    ));
    team.manager.must("docker service update -d --secret-rm api-key tool");
    team.manager.must("echo b | docker secret create -l rmachine.units=true of-1 -");
    for command in ["secret rm of-1", "secret create -l rmachine.units=true of-2 /etc/passwd"] {
        ci.refuses(&format!("{DOCKER} {command}"), "a secret with the label rmachine.units");
    }
    let anonymous = team.manager.must("docker volume create");
    team.worker.must("setsid -f busybox nc -l -p 2222 >>log 2>&1");
    team.worker.wait_for("ss -Hltn | grep -c :2222", "1");
    for (flags, field) in [
        ("--secret api-key", "ContainerSpec.Secrets"),
        ("--secret of-1", "or of a unit"),
        (&format!("--mount src={anonymous},dst=/conf"), "the name of an anonymous volume"),
        ("-p 2222:22", "PublishedPort=2222, on which a program"),
    ] {
        ci.refuses(&format!("{DOCKER} {CREATE} --name y {flags} busybox"), field);
    }
    // The port of a removed service is free at once.
    for _ in 0..2 {
        ci.must(&format!("{DOCKER} {CREATE} --name mine -p 8090:80 --mount src=mine,dst=/d busybox; sleep 1; {DOCKER} service rm mine"));
    }
    ci.must(&format!("{DOCKER} {CREATE} --name mine --mount src=mine,dst=/d busybox"));
    team.manager.must(&format!("docker {CREATE} --name saver {BIND} --mount src=mine,dst=/d busybox"));
    ci.refuses(&format!("{DOCKER} service update -d --env-add A=b mine"), "a volume that leads to a host");
    ci.must(&format!("{DOCKER} service scale -d mine=0; {DOCKER} service rm mine"));
}

fn a_deployer_replaces_no_image_of_a_host(team: &Team, ci: &User<'_>) {
    const REFUSAL: &str = "the role `deploy` does not allow the tag";
    let unit = |image: &str| format!(r"printf '[Service]\nExecStart=/usr/bin/docker run --rm {image}\n'");
    team.manager.must("docker service create -d --no-resolve-image --replicas 0 --cap-add SYS_ADMIN probe:1");
    team.manager.must(&format!("{} >job.service; fleetctl submit job.service", unit("job:1")));
    team.worker
        .must(&format!("mkdir -p /etc/systemd/system; {} >/etc/systemd/system/own.service", unit("own")));
    team.manager.must(r"printf '[Service]\nExecStart=/usr/bin/docker exec shop true\n' >b.service; fleetctl submit b.service");
    team.worker.must("docker tag busybox manual; docker create manual");
    let id = ci.must("tar -c stack.yml | docker import -");
    for image in ["probe:1", "job:1", "own", "manual", "fedora"] {
        ci.must(&format!("docker tag {id} {image}"));
        ci.refuses(&format!("rmachine image push --machine node2 {image}"), REFUSAL);
        ci.refuses(&format!("docker save {image} | {DOCKER} load"), REFUSAL);
        let build = format!(r#"{{"image":"{image}","architecture":"amd64","id":"{id}"}}"#);
        let answer = ci.must(&format!("{CURL} -X PUT -d '{build}' https://{MANAGER}:49153/fleet/v1/images"));
        assert!(answer.contains(REFUSAL), "{answer}");
    }
    ci.refuses("rmachine image push --machine node2 job:1", "since job.service uses the name");
    for name in [format!("pinned@{id}"), "0123456789ab:latest".to_owned()] {
        ci.must(&format!(
            "mkdir -p saved; docker save job:1 | tar -xC saved; sed -i s/job:1/{name}/ saved/manifest.json"
        ));
        ci.refuses(&format!("tar -cC saved . | {DOCKER} load"), "passes for a digest or an id");
    }
    let output = ci.must(&format!("docker tag {id} shop:1; rmachine image push --cluster prod shop:1 2>&1"));
    assert!(!output.contains("warning"), "{output}");
    for node in [&team.manager, &team.worker] {
        assert_eq!(node.must(&format!("docker inspect -f '{{{{.RepoTags}}}}' {id}")), "[shop:1]");
    }
}
