//! Runs the commands of the README, of "Your first hour" and of some guides unchanged, as an ordinary user in an empty
//! directory.
//!
//! The test neither retries nor waits. Wherever a reader would have to wait, the page's own commands must do the
//! waiting.

use anyhow::{Result, ensure};
use system_tests::{Workstation, ran};

use super::hub::Hub;
use super::markdown::{self, Block};

pub(super) const README: &str = "README.md";
pub(super) const FIRST_HOUR: &str = "docs/start/getting-started.md";
pub(super) const APPLY: &str = "docs/guides/apply.md";
const SECONDS_PER_BLOCK: &str = "1200";

/// A group of sections that do not depend on the rest of their page.
pub(super) struct Story {
    pub(super) page: &'static str,
    sections: &'static [&'static str],
}

const MACHINE: Story = Story { page: README, sections: &["Run Docker on your workstation"] };
const CLUSTER: Story = Story {
    page: README,
    sections: &["Lose a server, and keep the data", "Run a systemd unit across machines"],
};
const KUBERNETES: Story = Story { page: README, sections: &["Run Kubernetes"] };
const PROJECT: Story =
    Story { page: FIRST_HOUR, sections: &["Create a machine", "Run a Compose project", "Day to day"] };
const SERVICE: Story = Story {
    page: FIRST_HOUR,
    sections: &["Run a service on three machines", "Lose a machine", "Remove the cluster"],
};
pub(super) const CLUSTER_FILE: Story = Story {
    page: APPLY,
    sections: &[
        "Create the cluster",
        "Grow it",
        "Upgrade it",
        "Remove something",
        "Back it up",
        "After the loss of everything",
        "Start from an existing cluster",
    ],
};
pub(super) const STORIES: [Story; 6] = [MACHINE, CLUSTER, KUBERNETES, PROJECT, SERVICE, CLUSTER_FILE];

#[test]
fn readme_machine() -> Result<()> {
    MACHINE.run()
}

/// Runs the main story with nothing but the release's archive, so that no variable names the image.
#[test]
fn readme_cluster() -> Result<()> {
    CLUSTER.run_with(&[], |here, section| {
        if section == CLUSTER.sections[0] { here.install(&crate::install::packages()?) } else { Ok(()) }
    })
}

#[test]
fn readme_kubernetes() -> Result<()> {
    KUBERNETES.run()
}

#[test]
fn first_hour_project() -> Result<()> {
    PROJECT.run()
}

#[test]
fn first_hour_service() -> Result<()> {
    SERVICE.run()
}

impl Story {
    pub(super) fn has(&self, block: &Block) -> bool {
        self.sections.contains(&block.section.as_str())
    }

    pub(super) fn blocks(&self) -> Result<Vec<Block>> {
        let mut blocks = markdown::read(self.page)?;
        blocks.retain(|block| self.has(block));
        for section in self.sections {
            let has_commands =
                blocks.iter().any(|block| block.section == *section && block.not_run.is_none());
            ensure!(has_commands, "{} has no commands under \"{section}\"", self.page);
        }
        Ok(blocks)
    }

    fn run(&self) -> Result<()> {
        self.run_with(&[], |_, _| Ok(()))
    }

    /// Runs a page's commands, stopping at the first failed command but reporting every output mismatch. `prepare` runs
    /// before each section to set up what the page assumes.
    pub(super) fn run_with(
        &self,
        variables: &[(&str, &str)],
        mut prepare: impl FnMut(&mut Workstation, &str) -> Result<()>,
    ) -> Result<()> {
        let hub = Hub::start()?;
        let mut here = Workstation::unprivileged()?;
        let kubernetes = here.add_kubernetes()?;
        here.sh("mkdir empty")?;
        let mut differences = Vec::new();
        let mut section = String::new();
        for block in self.blocks()? {
            if block.section != section {
                section.clone_from(&block.section);
                prepare(&mut here, &section)?;
            }
            let location = format!("{}:{}", self.page, block.line);
            if let Some(reason) = block.not_run {
                println!("---- {location} is not run: {reason}");
                continue;
            }
            let mut shell = here.as_user("timeout");
            // Without a terminal, this command reads the reader's answer from standard input.
            let answer = if block.script.contains("cluster rm --destroy") { "<<< y" } else { "" };
            shell.args([SECONDS_PER_BLOCK, "bash", "-ec", &format!("exec 2>&1 {answer}\n{}", block.script)]);
            shell.env("SSL_CERT_FILE", hub.ca()).env("RMACHINE_KUBERNETES_DIR", &kubernetes);
            shell.envs(variables.iter().copied());
            // Machines get the default size, as they would for a reader of the manual.
            shell.env_remove("QEMU_MEMORY").env_remove("QEMU_CPU_COUNT");
            let printed = ran(shell.current_dir(here.home().join("empty")))?.stdout_if_ok(&location)?;
            println!("---- {location}\n{printed}");
            if let Some(line) = markdown::missing_line(&block.shown, &printed) {
                differences.push(format!("{location} did not print `{line}`"));
            }
        }
        ensure!(differences.is_empty(), "{}", differences.join("\n"));
        Ok(())
    }
}
