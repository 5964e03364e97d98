//! `rmachine relocate`: lets the user enter the new addresses of machines that a search cannot find.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::process::ExitCode;

use clap::Args;
use machine_cluster::moved;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_types::MachineName;

/// Arguments of `relocate`.
#[derive(Debug, Args)]
pub(crate) struct Relocate {
    /// Machine names and their new IPv4 addresses
    #[arg(required = true, value_name = "NAME=ADDRESS", value_parser = parse)]
    moves: Vec<(MachineName, Ipv4Addr)>,
}

pub(crate) fn run(context: &Context, args: &Relocate) -> Result<ExitCode, Failure> {
    let mut moves = BTreeMap::new();
    for (name, address) in &args.moves {
        if moves.insert(name.clone(), *address).is_some() {
            return Err(
                Failure::new(format!("`{name}` is named twice")).hint("give each machine one address")
            );
        }
    }
    moved::relocate(context, &moves)?;
    Ok(ExitCode::SUCCESS)
}

fn parse(word: &str) -> Result<(MachineName, Ipv4Addr), String> {
    let (name, address) = word.split_once('=').ok_or("use NAME=ADDRESS, such as pc1=192.168.1.21")?;
    let name = name.parse().map_err(|_| format!("`{name}` is not a valid name of a machine"))?;
    match address.parse::<Ipv4Addr>() {
        Ok(address) if !address.is_loopback() && !address.is_unspecified() => Ok((name, address)),
        _ => Err(format!("`{address}` is not the IPv4 address of another host")),
    }
}
