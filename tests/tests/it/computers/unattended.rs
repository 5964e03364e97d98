//! Tests that a cluster of three keeps serving without an operator. Each fault hits the computer that holds the
//! floating address.
//!
//! rmachine does not run between the first fault and the last. ssh is used only to cause faults, to observe, and to
//! write data as a client would.

use std::net::Ipv4Addr;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use system_tests::eventually;
use system_tests::lan::Computer;

use super::servers::{FILESYSTEM_ERROR, HANG, LIMIT, Site, boots, is_served};
use super::{run, step};

const NAMES: [&str; 3] = ["a", "b", "c"];
const FLOATING: Ipv4Addr = Ipv4Addr::new(192, 168, 77, 50);
const WATCHDOG: Duration = Duration::from_secs(60);
const WRITE_INTERVAL: Duration = Duration::from_secs(4);

#[test]
fn a_cluster_serves_through_faults_without_a_command() -> Result<()> {
    let story = &Story { site: Site::new()?, acknowledged: Mutex::default() };
    let site = &story.site;
    let mut computers = [site.computer(WATCHDOG)?, site.computer(WATCHDOG)?, site.computer(WATCHDOG)?];
    computers.iter_mut().try_for_each(Computer::power_on)?;
    for (name, computer) in NAMES.iter().zip(&computers) {
        step(&format!("member {name}"), || site.adopt(name, computer))?;
    }
    step("a service", || site.serve("a", 3))?;
    step("an address", || run(&site.here, &format!("cluster address add home {FLOATING}")).map(drop))?;
    step("a healthy start", || site.wait_until_healthy())?;
    std::thread::scope(|scope| {
        let (_writing, end) = mpsc::channel();
        scope.spawn(move || story.write_until(&end));
        step("it serves", || story.is_whole(&computers))?;
        story.pulled_cable(&computers)?;
        story.new_range_and_power_cut(&mut computers)?;
        story.wrong_clock(&computers)?;
        story.filesystem_error(&computers)?;
        story.hung_kernel(&computers)
    })?;
    step("no write is lost", || computers.iter().try_for_each(|computer| story.has_all_writes(computer)))?;
    step("a healthy end", || site.wait_until_healthy())
}

struct Story {
    site: Site,
    /// The keys whose writes the store has acknowledged.
    acknowledged: Mutex<Vec<String>>,
}

impl Story {
    fn pulled_cable(&self, computers: &[Computer]) -> Result<()> {
        let holder = self.hit("a pulled cable", computers, |holder| holder.connect(false))?;
        step("service without the cable", || self.serves())?;
        holder.connect(true)?;
        step("the cable is back", || self.is_whole(computers))
    }

    fn new_range_and_power_cut(&self, computers: &mut [Computer]) -> Result<()> {
        step("a new range and a power cut", || {
            computers.iter_mut().for_each(Computer::cut_power);
            self.site.lan.renumber()?;
            computers.iter_mut().try_for_each(Computer::power_on)
        })?;
        step("service at new addresses", || self.serves())?;
        step("all are back", || self.is_whole(computers))
    }

    fn wrong_clock(&self, computers: &[Computer]) -> Result<()> {
        // No certificate is valid in 2015.
        let holder =
            self.hit("a wrong clock", computers, |holder| self.on(holder, "sudo date -s @1420070400"))?;
        step("service after the jump", || self.serves())?;
        step("the clock is right", || {
            eventually("the time server corrects it", LIMIT, || {
                let shown: u64 = self.site.ssh(holder.address(), "date +%s")?.trim().parse()?;
                ensure!(shown.abs_diff(UNIX_EPOCH.elapsed()?.as_secs()) < 30, "it shows {shown}");
                Ok(())
            })?;
            self.is_whole(computers)
        })
    }

    fn filesystem_error(&self, computers: &[Computer]) -> Result<()> {
        let holder = self.hit("a filesystem error", computers, |holder| self.on(holder, FILESYSTEM_ERROR))?;
        step("service without the disk", || {
            holder.wait_for("the machine is out of service", LIMIT)?;
            self.serves()
        })?;
        step("the disk is repaired", || {
            holder.wait_for("This boot repaired the state disk", LIMIT)?;
            self.is_whole(computers)
        })
    }

    fn hung_kernel(&self, computers: &[Computer]) -> Result<()> {
        let holder = self.hit("a hung kernel", computers, |holder| {
            self.on(holder, HANG)?;
            holder.wait_for("Kernel panic", LIMIT)
        })?;
        step("service without the kernel", || self.serves())?;
        step("the watchdog has reset it", || self.is_whole(computers))?;
        step("no other restart", || {
            // Each computer booted once after the power cut. The repair and the watchdog each caused one more boot.
            let all: usize = computers.iter().map(boots).sum();
            ensure!(all == 5 && boots(holder) > 1, "{all} boots");
            Ok(())
        })
    }

    /// Applies a fault to the holder of the address, and returns that computer.
    fn hit<'a>(
        &self,
        name: &str,
        computers: &'a [Computer],
        fault: impl Fn(&Computer) -> Result<()>,
    ) -> Result<&'a Computer> {
        let mut holder = None;
        step(name, || {
            eventually("the holder answers", LIMIT, || {
                let mac = self.site.ssh(FLOATING, "cat /sys/class/net/eth0/address")?;
                holder = computers.iter().find(|computer| computer.mac() == mac.trim());
                anyhow::Ok(())
            })?;
            fault(holder.context("an unknown computer has the address")?)
        })?;
        holder.context("no computer has the address")
    }

    /// Waits until the floating address serves the page and takes writes.
    fn serves(&self) -> Result<()> {
        let before = self.keys().len();
        eventually("the service answers", LIMIT, || is_served(FLOATING))?;
        // Wait for two writes, because the first may have begun before the fault.
        eventually("the store takes writes", LIMIT, || self.keys().len() >= before + 2)
    }

    /// Waits until the cluster has recovered enough to survive the next fault.
    fn is_whole(&self, computers: &[Computer]) -> Result<()> {
        for computer in computers {
            eventually(&format!("{} is a healthy member", computer.address()), LIMIT, || {
                self.on(computer, "curl -fsS --unix-socket /run/fleet.sock http://fleet/health")?;
                self.has_all_writes(computer)?;
                is_served(computer.address())
            })?;
        }
        eventually("all tasks run", LIMIT, || self.on(&computers[0], "docker service ls | grep 3/3"))?;
        self.serves()
    }

    fn has_all_writes(&self, computer: &Computer) -> Result<()> {
        let mut missing = self.keys();
        let stored = self.site.ssh(computer.address(), "etcdctl get --prefix --keys-only story/")?;
        missing.retain(|key| !stored.lines().any(|line| line == key));
        ensure!(missing.is_empty(), "{} has lost {missing:?}", computer.address());
        Ok(())
    }

    /// Writes through the floating address until the sender of `end` is dropped.
    fn write_until(&self, end: &Receiver<()>) {
        let mut number = 0;
        while end.recv_timeout(WRITE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            number += 1;
            let key = format!("story/{number}");
            if self.site.ssh(FLOATING, &format!("etcdctl put {key} written")).is_ok() {
                self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner).push(key);
            }
        }
    }

    fn keys(&self) -> Vec<String> {
        self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn on(&self, computer: &Computer, command: &str) -> Result<()> {
        self.site.ssh(computer.address(), command).map(drop)
    }
}
