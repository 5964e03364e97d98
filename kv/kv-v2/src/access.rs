//! What keeps the first API's writes in bounds: v3's users. Unless the first API's own
//! users are enabled (`auth`), only who may do everything writes here while v3's are.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{HeaderMap, header::AUTHORIZATION};
use kv_core::Caller;
use kv_member::Core;

/// Whether a request may change something: any request while authentication is off, else that of a user with the role
/// root, who shows name and password as HTTP's basic authentication.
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
