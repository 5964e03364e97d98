//! `join/tokens`: the tokens with which machines join. They are sealed in the store, so only a holder of the CA's key
//! can show them.

use fleet_join::{JoinToken, MemberRole, RotateRequest, TokenRecord, TokenRefusal, TokenReply};
use http::{Request, StatusCode};
use hyper::body::Incoming;
use time::OffsetDateTime;

use super::Api;
use super::api_error::{ApiError, api_error, body_of};
use super::membership::{LONGEST_BODY, not_a_signer, random, read};
use super::reply::{Reply, json};

/// The maximum number of attempts to write a token when the write conflicts with other writers.
const TRIES: u32 = 4;

impl Api {
    /// Returns the role that a token grants.
    pub(super) async fn role_of_token(&self, token: &JoinToken) -> Result<MemberRole, ApiError> {
        let now = OffsetDateTime::now_utc();
        let mut why = TokenRefusal::Unknown;
        for role in MemberRole::ALL {
            let (record, _) = self.registry.token(role).await?;
            match record.map(|record| record.check(&token.secret, now)) {
                Some(Ok(())) => return Ok(role),
                Some(Err(refusal)) if refusal != TokenRefusal::Unknown => why = refusal,
                _ => {}
            }
        }
        tracing::warn!(reason = %why, "a machine was not admitted");
        Err(api_error(StatusCode::FORBIDDEN, &why.to_string()))
    }

    /// Returns the current join tokens, and creates any that are missing. If `new` holds a role and an expiry, that
    /// role's token is rotated first.
    pub(super) async fn show_tokens(
        &self,
        new: Option<(MemberRole, Option<OffsetDateTime>)>,
    ) -> Result<Reply, ApiError> {
        let signer = self.signer();
        let Some(authority) = signer.authority() else { return Err(not_a_signer(&self.signers().await?)) };
        let mut texts = Vec::new();
        for role in MemberRole::ALL {
            let wanted = new.filter(|(which, _)| *which == role).map(|(_, expires)| expires);
            let record = self.token_of(authority, role, wanted).await?;
            let token = record.reveal(authority, role);
            let token = token.map_err(|failure| api_error(StatusCode::CONFLICT, &failure.to_string()))?;
            texts.push(token.to_string());
        }
        let [worker, manager] = texts.try_into().expect("there are two roles");
        Ok(json(&TokenReply { worker, manager }))
    }

    /// Returns the join token of a role, creating the token if it is missing. If `new` is `Some(expiry)`, first
    /// replaces the token with one that has this expiry. `Some(None)` keeps the old token's expiry, so that
    /// revoking a token that was meant to expire leaves no lasting one behind.
    pub(crate) async fn token_of(
        &self,
        authority: &fleet_join::Authority,
        role: MemberRole,
        new: Option<Option<OffsetDateTime>>,
    ) -> Result<TokenRecord, ApiError> {
        for _ in 0..TRIES {
            let (old, revision) = self.registry.token(role).await?;
            let expires = match (&old, new) {
                (Some(record), None) => return Ok(record.clone()),
                (_, new) => new.flatten().or_else(|| old.as_ref()?.pending_expiry(OffsetDateTime::now_utc())),
            };
            let record = TokenRecord::create(authority, role, random()?, expires, old.as_ref());
            if self.registry.put_token(role, &record, revision).await? {
                return Ok(record);
            }
        }
        Err(api_error(StatusCode::CONFLICT, "others rotate the same token; try again"))
    }

    pub(super) async fn rotate(
        &self,
        role: MemberRole,
        request: Request<Incoming>,
    ) -> Result<Reply, ApiError> {
        let body = body_of(request, LONGEST_BODY).await?;
        let params: RotateRequest = if body.is_empty() { RotateRequest::default() } else { read(&body)? };
        let expires = params
            .valid_seconds
            .map(|seconds| OffsetDateTime::now_utc() + time::Duration::seconds(seconds.into()));
        let reply = self.show_tokens(Some((role, expires))).await?;
        tracing::info!(%role, "join token rotated");
        Ok(reply)
    }
}
