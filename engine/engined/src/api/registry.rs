//! The API handlers that query a registry: search, manifest lookup and login.

use std::sync::Arc;

use engine_core::filters::Filters;
use engine_daemon::Daemon;
use engine_image::ImageError;
use engine_image::registry::{Auth, SearchResult};

use super::call::{ApiError, ApiResult, Call};

pub(super) async fn search(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let filters = Filters::parse(call.query.text("filters"))?;
    filters.check(&["is-automated", "is-official", "stars"])?;
    let automated = filters.flag("is-automated")?;
    let official = filters.flag("is-official")?;
    let stars = least_stars(&filters)?;
    let limit = match call.query.text("limit") {
        "" => 0,
        text => text.parse().map_err(|_| {
            ApiError::bad(format!("invalid limit specified: strconv.Atoi: parsing {text:?}: invalid syntax"))
        })?,
    };
    let auth = call.registry_auth();
    let mut found = d.search(call.query.text("term"), limit, auth).await?;
    found.retain(|one: &SearchResult| {
        automated.is_none_or(|wanted| one.is_automated == wanted)
            && official.is_none_or(|wanted| one.is_official == wanted)
            && one.star_count >= stars
    });
    call.ok_json(&found).await
}

/// Returns the minimum number of stars from the `stars` filter. The highest of several values wins.
fn least_stars(filters: &Filters) -> Result<i64, ApiError> {
    let number =
        |text: &str| text.parse().map_err(|_| ApiError::bad(format!("Invalid filter 'stars={text}'")));
    filters.values("stars").try_fold(0, |highest: i64, text| Ok(highest.max(number(text)?)))
}

/// Handles `GET /distribution/NAME/json`.
pub(super) async fn distribution(d: &Arc<Daemon>, call: &mut Call<'_>, name: &str) -> ApiResult {
    let reference = engine_image::Reference::parse(name).map_err(ImageError::from)?;
    // The client would put the digest into a service's spec, and so replace the pushed image with the registry's.
    if super::swarm::has_pushed_image(d, &reference.to_string()).await {
        let message =
            format!("{name} was pushed to the cluster, so its services do not use a registry's image");
        return Err(ApiError::Status(http::StatusCode::CONFLICT, message));
    }
    let auth = call.registry_auth();
    let found = d.resolve_remote(reference, auth).await?;
    let platforms: Vec<serde_json::Value> = found
        .platforms
        .iter()
        .map(|p| {
            let mut shown = serde_json::json!({ "architecture": p.architecture, "os": p.os });
            if !p.variant.is_empty() {
                shown["variant"] = p.variant.clone().into();
            }
            shown
        })
        .collect();
    let body = serde_json::json!({
        "Descriptor": {
            "mediaType": found.media_type,
            "digest": found.digest.to_string(),
            "size": found.size,
        },
        "Platforms": platforms,
    });
    call.ok_json(&body).await
}

pub(super) async fn login(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let body = call.ex.body(1 << 20).await?;
    let auth = Auth::from_json(&body).map_err(|e| ApiError::bad(format!("invalid JSON: {e}")))?;
    let login = d.login(auth).await?;
    let body = serde_json::json!({ "Status": login.status, "IdentityToken": login.identity_token });
    call.ok_json(&body).await
}
