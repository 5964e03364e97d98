//! Protects writes to the v2 API with the users of the v3 API. While v3 authentication is on and v2 authentication (the
//! `auth` module) is off, only users with the root role may write.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{HeaderMap, header::AUTHORIZATION};
use kv_core::Caller;
use kv_member::Core;

/// Returns whether a request may write. With authentication on, it needs the HTTP basic credentials of a user with the
/// root role.
pub(super) async fn may_write(core: &Core, headers: &HeaderMap) -> bool {
    let view = core.node.view();
    let revision = view.auth().revision;
    if !view.auth().enabled {
        return true;
    }
    let Some((name, password)) = credentials(headers) else { return false };
    let Ok(Some(user)) = view.user(&name) else { return false };
    let hash = String::from_utf8_lossy(&user.password).into_owned();
    let right = tokio::task::spawn_blocking(move || bcrypt::verify(password, &hash)).await;
    if !right.is_ok_and(|right| right.unwrap_or(false)) {
        return false;
    }
    view.rights(&Caller { name, revision }).and_then(|rights| rights.everything()).is_ok()
}

pub(super) fn credentials(headers: &HeaderMap) -> Option<(String, String)> {
    let encoded = headers.get(AUTHORIZATION)?.to_str().ok()?.strip_prefix("Basic ")?;
    let text = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (name, password) = text.split_once(':')?;
    Some((name.to_owned(), password.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_those_of_basic_authentication() {
        let headers = |value: &str| HeaderMap::from_iter([(AUTHORIZATION, value.parse().expect("a header"))]);
        let root = Some(("root".to_owned(), "a:b".to_owned()));
        assert_eq!(credentials(&headers("Basic cm9vdDphOmI=")), root);
        assert_eq!(credentials(&headers("Bearer cm9vdDphOmI=")), None);
        assert_eq!(credentials(&HeaderMap::new()), None);
    }
}
