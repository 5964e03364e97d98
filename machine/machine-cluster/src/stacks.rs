//! The digests of the stacks that `rmachine apply` has deployed. They are in kv, where only administrators read them,
//! because a stack's secrets go into its digest. Without its digest, a stack is merely deployed once more.

use std::collections::BTreeMap;

use kv_client::Client;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::tasks::runtime;
use machine_types::MachineName;

use crate::backup;

const PREFIX: &str = "/_rmachine/apply/stacks/";

/// By the name of the stack, from the kv on `manager`.
pub fn digests(
    context: &Context,
    cluster: &MachineName,
    manager: &Machine,
) -> Result<BTreeMap<String, String>, Failure> {
    let stored = call(context, cluster, manager, async |client| client.get_prefix(PREFIX).await)?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Ok(stored.kvs.iter().map(|pair| (text(&pair.key[PREFIX.len()..]), text(&pair.value))).collect())
}

/// Stores the digest of a stack, or with `None` removes it.
pub fn set_digest(
    context: &Context,
    cluster: &MachineName,
    manager: &Machine,
    stack: &str,
    digest: Option<String>,
) -> Result<(), Failure> {
    let key = format!("{PREFIX}{stack}");
    call(context, cluster, manager, async |client| match digest {
        Some(digest) => client.put(key, digest).await.map(drop),
        None => client.delete(key).await.map(drop),
    })
}

fn call<T>(
    context: &Context,
    cluster: &MachineName,
    manager: &Machine,
    work: impl AsyncFnOnce(&Client) -> kv_client::Result<T>,
) -> Result<T, Failure> {
    runtime()?.block_on(async {
        let result = work(&backup::client(context, cluster, manager)?).await;
        result
            .map_err(|error| Failure::because(format!("the kv of `{}` failed", manager.record.name), &error))
    })
}
