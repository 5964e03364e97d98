//! Creates exactly one droplet for a tag, and removes all droplets with a tag.

use std::time::Instant;

use crate::DropletConfig;
use crate::api::{Api, ApiError, Droplet};

/// Finds the droplet or creates it. After a lost response it is looked up before the request is repeated.
pub(crate) async fn find_or_create(
    api: &Api,
    config: &DropletConfig,
    key: u64,
    user_data: &str,
) -> Result<Droplet, ApiError> {
    let tag = config.tag();
    let mut found = api.droplets(&tag).await?;
    let begun = Instant::now();
    while found.is_empty() {
        match api.create_droplet(config, key, user_data).await {
            Ok(droplet) => {
                found.push(droplet);
                break;
            }
            Err(ApiError::Lost { what, reason, after })
                if begun.elapsed() + after.unwrap_or_default() < api.timing().call =>
            {
                let error = ApiError::Lost { what, reason, after };
                tracing::warn!(%error, "looking whether the droplet was made");
                let start = Instant::now();
                while found.is_empty() && start.elapsed() < api.timing().settle {
                    tokio::time::sleep(api.timing().poll).await;
                    found = api.droplets(&tag).await?;
                }
                if let ApiError::Lost { after: Some(after), .. } = error
                    && found.is_empty()
                {
                    tokio::time::sleep(after.saturating_sub(start.elapsed())).await;
                }
            }
            Err(error) => return Err(error),
        }
    }
    let all = api.droplets(&tag).await?;
    let first = found.iter().chain(&all).map(|droplet| droplet.id).min().unwrap_or_default();
    for extra in all.iter().filter(|droplet| droplet.id != first) {
        tracing::warn!(id = extra.id, "removing a second droplet of the same machine");
        api.delete_droplet(extra.id).await?;
    }
    Ok(found.into_iter().chain(all).find(|droplet| droplet.id == first).expect("it was just found"))
}

/// Removes droplets until lists show none for a while: one whose making was answered late shows late.
pub(crate) async fn remove(api: &Api, tag: &str) -> Result<(), ApiError> {
    let mut clean_since = None;
    let start = Instant::now();
    loop {
        if api.droplets(tag).await?.is_empty() {
            let since = *clean_since.get_or_insert_with(Instant::now);
            if since.elapsed() >= api.timing().settle {
                return Ok(());
            }
        } else {
            clean_since = None;
            if start.elapsed() > api.timing().call {
                let reason = "it is still there".to_owned();
                return Err(ApiError::Lost { what: "remove the droplet".into(), reason, after: None });
            }
            api.delete_droplets(tag).await?;
        }
        tokio::time::sleep(api.timing().poll).await;
    }
}
