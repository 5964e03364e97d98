//! Tests that planned work hands a replicated volume over, and never takes down its last current copy.

use anyhow::{Result, ensure};
use system_tests::eventually;

use super::{Shop, TIMEOUT};

/// Asks for the restart lock, as the machine's updater does.
const PRE_REBOOT: &str = r#"curl -sS --unix-socket /run/fleet.sock -H fleet-lock-protocol:true \
    -d '{"client_params": {"group": "default", "id": "'$(cat /etc/machine-id)'"}}' \
    http://fleet/fleet/v1/updates/v1/pre-reboot"#;

#[test]
fn planned_work_is_a_handover_and_no_command_harms_the_volume() -> Result<()> {
    let shop = Shop::open()?;
    let here = &shop.cluster.here;
    let status_says = |text: &str| {
        let status = here.try_rmachine(&["status", "--cluster", "demo"]);
        status.is_ok_and(|it| (it.stdout + &it.stderr).contains(text))
    };
    let [first, second] = shop.mirrored()?;
    shop.serves("the start")?;
    for (line, reason) in [
        ("volume rm data --destroy-volume data".to_owned(), "in use by the service db"),
        (format!("volume promote data {second} --destroy-volume data"), "no copy to promote"),
    ] {
        shop.refuses(&line, reason)?;
    }

    here.rmachine(&["volume", "move", "data", &second])?;
    shop.serves("a move")?;
    ensure!(shop.mirrored()? == [second.as_str(), &first]);
    here.as_root(&first, "docker container prune -f && docker volume prune -f")?;
    here.docker(&first, &["node", "update", "--availability", "drain", &second])?;
    eventually("the drain hands the volume over", TIMEOUT, || {
        shop.mirrored().is_ok_and(|it| it[0] == first)
    })?;
    shop.serves("a drain")?;
    here.docker(&first, &["node", "update", "--availability", "active", &second])?;
    here.as_root(&first, "systemctl kill --signal=KILL fleet")?;
    shop.serves("a crash of fleetd")?;
    shop.mirrored()?;

    here.rmachine(&["restart", &first])?;
    shop.serves("a restart of the primary")?;

    let [_, secondary] = shop.mirrored()?;
    here.as_root(&secondary, "ip link set volumes-wg down")?;
    eventually("status says that the link breaks", TIMEOUT, || status_says("keeps breaking"))?;
    here.as_root(&secondary, "systemctl restart fleet")?;

    // All machines stay in contact with the store, so only the volume stands in the way of a restart.
    let [current, stale] = shop.mirrored()?;
    let kept = shop.acknowledged()?;
    let filter =
        |rules| here.as_root(&stale, &format!("printf '*filter\\n{rules}\\nCOMMIT\\n' | iptables-restore"));
    filter("-A INPUT -p udp --dport 4793 -j DROP")?;
    shop.serves("a cut link between the copies")?;
    eventually("status names the port of the link", TIMEOUT, || status_says("4793/udp must be open"))?;
    let answer = here.as_root(&current, PRE_REBOOT)?;
    ensure!(answer.contains("only current copy of the volume data"), "{answer}");
    shop.refuses(&format!("rm -y {current}"), "--destroy-volume data")?;
    here.docker(&stale, &["node", "update", "--availability", "drain", &current])?;
    shop.serves("a drain of the only current copy")?;
    here.docker(&stale, &["node", "update", "--availability", "active", &current])?;

    // Without its only current copy, the service waits until an operator accepts the loss.
    here.rmachine(&["rm", "-f", &current])?;
    filter("")?;
    eventually("status says why the service waits", TIMEOUT, || {
        status_says(&format!("volume promote data {stale}"))
    })?;
    here.rmachine(&["volume", "promote", "data", &stale, "--destroy-volume", "data"])?;
    shop.has_rows(&kept)?;
    ensure!(shop.mirrored()? == [stale.as_str(), shop.witness]);

    here.docker(&stale, &["service", "rm", "db"])?;
    eventually("the volume is removed", TIMEOUT, || {
        here.rmachine(&["volume", "rm", "data", "--destroy-volume", "data"]).is_ok()
    })?;
    shop.has_no_copies(&[&stale, shop.witness])
}
