//! The program `hostname`, for the machine's host name, fully qualified name and addresses.

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;

/// Show or set the machine's name until the next boot
#[derive(Debug, Parser)]
#[command(name = "hostname", version, infer_long_args = true)]
struct Call {
    /// Print the name up to the first dot
    #[arg(short, long)]
    short: bool,
    /// Print the fully qualified name: the first name in the machine's /etc/hosts entry
    #[arg(short, long, visible_alias = "long")]
    fqdn: bool,
    /// Print the domain name
    #[arg(short, long)]
    domain: bool,
    /// Print the addresses that the machine's name resolves to
    #[arg(short, long)]
    ip_address: bool,
    /// Print the addresses of all interfaces, except loopback and link-local addresses
    #[arg(short = 'I', long)]
    all_ip_addresses: bool,
    /// Read the new name from this file
    #[arg(short = 'F', long, exclusive = true)]
    file: Option<PathBuf>,
    /// Set this name
    #[arg(exclusive = true)]
    name: Option<String>,
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    crate::with_options(args, |call: Call| {
        let new = match &call.file {
            Some(file) => {
                crate::read_lines(file)?.into_iter().find(|it| !it.starts_with('#')).or(Some(String::new()))
            }
            None => call.name.clone(),
        };
        match new.as_deref().map(str::trim) {
            Some("") => return Err(io::Error::other("the name is empty")),
            Some(name) => nix::unistd::sethostname(name)?,
            None => println!("{}", call.describe(&nix::unistd::gethostname()?.to_string_lossy())?),
        }
        Ok(0)
    })
}

impl Call {
    fn describe(&self, name: &str) -> io::Result<String> {
        Ok(if self.all_ip_addresses {
            hostos_names::own::addresses().iter().map(|address| format!("{address} ")).collect()
        } else if self.ip_address {
            let addresses = hostos_names::lookup(name, Instant::now() + Duration::from_secs(15))?;
            addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
        } else if self.short {
            name.split('.').next().unwrap_or_default().into()
        } else if self.domain {
            full_name(name).split_once('.').unwrap_or_default().1.into()
        } else if self.fqdn {
            full_name(name)
        } else {
            name.into()
        })
    }
}

fn full_name(name: &str) -> String {
    let hosts = text_input::read("/etc/hosts").unwrap_or_default();
    let mut lines =
        hosts.lines().map(|line| line.split('#').next().unwrap_or_default().split_whitespace().skip(1));
    let names = lines.find(|names| names.clone().any(|listed| listed.eq_ignore_ascii_case(name)));
    names.and_then(|mut names| names.next()).unwrap_or(name).into()
}
