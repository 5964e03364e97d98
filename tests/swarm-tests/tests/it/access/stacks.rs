//! Tests two teams whose credentials own one stack each, with the stock Docker client and `rmachine deploy`.

use access_core::table::{Api, ROWS};
use swarm_tests::users::{CURRENT_DOCKER, User, first_token};
use swarm_tests::{Lab, Node, machines};

use super::{CURL, DOCKER, MANAGER, WORKER};

const LABEL: &str = "com.docker.stack.namespace";
const CREATE: &str = "service create -d --no-resolve-image --replicas 0";
const COMPOSE: &str = "services:
  web:
    build: .
    restart: always
    stop_signal: KILL
    environment: [PASSWORD=sesame-TEAM]
    volumes: ['data:/data', './site:/site:ro']
    secrets: [key]
    configs: [page]
    networks: [default, proxy]
    ports: ['PORT:80']
    deploy: {update_config: {monitor: 100ms}}
volumes: {data: {}}
networks: {proxy: {external: true}}
secrets: {key: {file: Dockerfile}}
configs: {page: {file: Dockerfile}}";

#[test]
fn a_team_deploys_its_stack_and_reaches_no_other() {
    let Some(lab) = test_kit::has("docker-current").then(Lab::new).flatten() else { return };
    let [manager, _worker] = machines::cluster(&lab);
    let desk = lab.node();
    desk.start_engine();
    let ana = User::log_in(&desk, "ana", &first_token(&manager, "ana"));
    manager.must("docker network create -d overlay proxy");
    stacks_are_granted_with_care(&manager, &ana);
    let shop = ana.add("shop", "");
    let pay = ana.add("pay", "--role deploy --stack pay --port 8081 --use network:proxy");
    deploy(&shop, 8080);
    deploy(&pay, 8081);

    for (user, other) in [(&shop, "pay"), (&pay, "shop")] {
        every_route_is_closed_for_the_other_stack(&manager, user, other);
    }
    a_service_uses_nothing_of_the_other_stack(&manager, &shop);
    only_own_variables_and_images(&shop);
    no_administrator_makes_the_stack_privileged(&manager, &ana);
    the_log_says_who_deployed_what(&ana, &shop);

    shop.refuses(&format!("{DOCKER} stack rm pay"), "which belongs to the stack pay");
    shop.must(&format!("{DOCKER} stack rm shop"));
    assert_eq!(manager.must("docker service ls --format '{{.Name}} {{.Replicas}}'"), "pay_web 1/1");
}

fn stacks_are_granted_with_care(manager: &Node, ana: &User<'_>) {
    const ADD: &str = "rmachine cluster user add prod";
    manager.must(&format!("docker {CREATE} --name ops_agent -l {LABEL}=ops --cap-add SYS_ADMIN busybox"));
    ana.refuses(&format!("{ADD} x --role deploy --stack ops"), "ops_agent cannot have access to a host");
    ana.refuses(&format!("{ADD} x --role deploy --stack ops_eu"), "could have volumes of the same name");
    manager.must("docker service rm ops_agent");
    ana.refuses(&format!("{ADD} x --role deploy --port 80"), "needs at least one stack");
    ana.refuses(&format!("{ADD} x --stack shop"), "only the role `deploy` has stacks");
    assert!(ana.must(&format!("{ADD} all --role deploy 2>&1")).contains("may change every stack"));
    ana.must(&format!("{ADD} shop --role deploy --stack shop --port 8080 --use network:proxy"));
    let repeated = ana.must(&format!("{ADD} shop 2>&1"));
    assert!(
        repeated.contains("now has `--role deploy --stack shop --port 8080 --use network:proxy"),
        "{repeated}"
    );
    ana.must("rmachine cluster user ls prod | grep '^shop *deploy .* shop *8080 *network:proxy$'");
}

fn deploy(user: &User<'_>, port: u16) {
    let team = user.name;
    let compose = COMPOSE.replace("TEAM", team).replace("PORT", &port.to_string());
    user.must(&format!(
        r#"mkdir -p app/site; cd app; echo {team} >site/index; cat >compose.yml <<'END'
{compose}
END
printf 'FROM busybox\nCOPY site /built\nCMD ["sh", "-c", "echo serving; sleep 999"]' >Dockerfile"#
    ));
    let deploy = format!("{CURRENT_DOCKER}; cd app; rmachine deploy -y");
    assert!(user.must(&format!("{deploy} -p {team}")).contains(&format!("Stack {team} is deployed.")));
    assert!(user.must(&format!("{deploy} -p {team}")).contains(&format!("Stack {team} is up to date.")));
    user.refuses(&format!("{deploy} -p other"), "does not allow the stack other");
}

/// Sends each route of the table that the role `deploy` may use and that names an object of a stack, for the objects of
/// both teams. A new route that changes something or shows logs fails here until it has a row.
fn every_route_is_closed_for_the_other_stack(manager: &Node, user: &User<'_>, other: &str) {
    let rows = ROWS.iter().filter(|row| row.api == Api::Docker && row.is_open_to(access_core::Role::Deploy));
    let routes = rows.flat_map(|row| row.routes());
    for (method, pattern) in
        routes.filter(|(method, it)| !["GET", "HEAD"].contains(method) || it.ends_with("/logs"))
    {
        let resource = pattern.split('/').nth(1).unwrap();
        for (team, is_allowed) in [(user.name, true), (other, false)] {
            let list = match resource {
                // A login names no object, and `only_own_variables_and_images` tries the names of images.
                "auth" | "images" => continue,
                "services" | "networks" | "secrets" | "configs" => {
                    format!("{} ls -q -f label={LABEL}={team}", resource.trim_end_matches('s'))
                }
                "tasks" => format!("service ps -q {team}_web"),
                "containers" => format!(
                    "inspect -f '{{{{.Status.ContainerStatus.ContainerID}}}}' $(docker service ps -q {team}_web)"
                ),
                _ => panic!("{method} {pattern} has no row for two teams' stacks"),
            };
            let id = manager.must(&format!("docker {list} | head -1"));
            let path = pattern.replace("**", "*").replace('*', &id);
            let name = if pattern.ends_with("/create") { "new" } else { "web" };
            let body = format!(
                r#"{{"Name":"{team}_{name}","Driver":{},"Labels":{{"{LABEL}":"{team}"}}}}"#,
                if resource == "networks" { r#""overlay""# } else { "null" }
            );
            // The engine refuses this API version, so a change that passes the access check has no effect.
            let request = match method {
                "GET" => format!("'https://{MANAGER}:49153{path}?stdout=1'"),
                _ => format!("-X {method} --json '{body}' https://{MANAGER}:49153/v1.1{path}"),
            };
            let answer = user.must(&format!("{CURL} -m 60 -w ' %{{http_code}}' {request}"));
            let is_refused = answer.ends_with(" 403") && answer.contains("a credential for the stack");
            let is_admitted =
                if method == "GET" { answer.contains("serving") } else { answer.contains("1.1") };
            assert!(
                if is_allowed { is_admitted } else { is_refused },
                "{} {method} {path} of {team}: {answer}",
                user.name
            );
            if !is_allowed {
                // A worker cannot judge the objects, so its engine is not asked.
                let tunnel = format!(
                    "-p -x https://{WORKER}:49153 --proxy-cacert $KEYS/ca.pem --proxy-cert $KEYS/cert.pem --proxy-key $KEYS/key.pem"
                );
                let answer = user.must(&format!("curl -s -m 60 {tunnel} -X {method} http://engine:0{path}"));
                assert!(answer.contains("use a manager of the cluster"), "{method} {path}: {answer}");
            }
        }
    }
}

fn a_service_uses_nothing_of_the_other_stack(manager: &Node, shop: &User<'_>) {
    let of_pay = |kind: &str| {
        manager.must(&format!("docker {kind} ls -f label={LABEL}=pay --format '{{{{.Name}}}}' | head -1"))
    };
    let settings =
        manager.must("docker service inspect -f '{{json .Spec.TaskTemplate.ContainerSpec.Sysctls}}' pay_web");
    let files = &settings[settings.find("sha256:").unwrap()..][..71];
    let own = format!("--name shop_x -l {LABEL}=shop");
    for (words, refusal) in [
        (format!("{own} --secret {} busybox", of_pay("secret")), "`--use secret:pay_"),
        (format!("{own} --config {} busybox", of_pay("config")), "`--use config:pay_"),
        (format!("{own} --network pay_default busybox"), "`--use network:pay_default`"),
        (format!("{own} --mount src=pay_data,dst=/d busybox"), "`--use volume:pay_data`"),
        (format!("{own} -p 9000:80 busybox"), "`--port 9000`"),
        (format!("{own} {files}"), "holds the files of another stack"),
        (format!("{own} --mount type=bind,src=/run,dst=/h busybox"), "needs the role `admin`"),
        ("--name shop_x busybox".to_owned(), "outside its stacks"),
        (format!("--name pay_x -l {LABEL}=shop busybox"), "must begin with `shop_`"),
    ] {
        shop.refuses(&format!("{DOCKER} {CREATE} {words}"), refusal);
    }
    shop.refuses(
        &format!("{DOCKER} service update -d --label-add {LABEL}=pay shop_web"),
        "a change of the label",
    );
    shop.refuses(
        &format!("{DOCKER} service update -d --label-add {LABEL}=shop pay_web"),
        "belongs to the stack pay",
    );
    shop.refuses(&format!("{DOCKER} network rm proxy"), "belongs to no stack");
    let secret = of_pay("secret");
    manager.must(&format!("docker {CREATE} {own} --secret {secret} busybox; docker service update -d --secret-rm {secret} shop_x"));
    shop.refuses(&format!("{DOCKER} service rollback -d shop_x"), "`--use secret:pay_");
}

fn only_own_variables_and_images(shop: &User<'_>) {
    let shown = shop.must(&format!(
        "{DOCKER} service inspect shop_web pay_web; {CURL} https://{MANAGER}:49153/services https://{MANAGER}:49153/tasks"
    ));
    assert!(shown.contains("sesame-shop") && !shown.contains("sesame-pay"), "{shown}");
    let id = shop.must("tar -c app/Dockerfile | docker import - pay:1");
    shop.refuses("rmachine image push --cluster prod pay:1", "not named after a stack of the credential");
    let build = format!(r#"{{"image":"pay:1","architecture":"amd64","id":"{id}"}}"#);
    let answer = shop.must(&format!("{CURL} -X PUT -d '{build}' https://{MANAGER}:49153/fleet/v1/images"));
    assert!(answer.contains("does not allow the tag pay:1"), "{answer}");
    shop.must("docker tag pay:1 shop:2; rmachine image push --cluster prod shop:2");
}

fn no_administrator_makes_the_stack_privileged(manager: &Node, ana: &User<'_>) {
    let update = "service update -d --cap-add SYS_ADMIN shop_x";
    manager.refuses(&format!("docker {update}"), "because of the stacks of user `shop`");
    ana.refuses(&format!("{DOCKER} {update}"), "cannot have access to a host");
    manager.refuses(
        &format!("docker {CREATE} --name shop_eu_db -l {LABEL}=shop_eu busybox"),
        "volumes of the same name",
    );
}

fn the_log_says_who_deployed_what(ana: &User<'_>, shop: &User<'_>) {
    shop.must(&format!("{DOCKER} service update -d --no-resolve-image --image shop:2 shop_x; {DOCKER} service scale -d shop_web=0"));
    shop.refuses(&format!("{DOCKER} {CREATE} --name shop_x -l {LABEL}=shop busybox"), "already exists");
    for entry in [
        "shop .*create (shop_web) .*replicas 1, image shop-web@[0-9a-f]* *done",
        "shop .*update (shop_x) .*replicas 0, image busybox.* -> shop:2@[0-9a-f]* *done",
        "shop .*update (shop_web) .*replicas 1 -> 0, image shop-web.* done",
        "shop .*create (shop_x) .*failed: .*already exists",
        "shop .*node2 *POST /images/load .*image shop:2 *done",
        "shop .*POST /images/load .*failed: .*tag pay:1",
        "ana .*add user pay .*--stack pay --port 8081",
    ] {
        ana.wait_for(
            &format!("rmachine cluster audit prod >audit; grep -q -e '{entry}' audit || cat audit"),
            "",
        );
    }
    assert!(!ana.must("cat audit").contains("sesame"));
}
