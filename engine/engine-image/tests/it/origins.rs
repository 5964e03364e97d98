//! Tests which servers receive credentials when a registry redirects the client. Each mock has its own port and
//! therefore its own origin.

use engine_image::registry::Auth;

use crate::mock::{Answer, Mock, Request};
use crate::{fixture, image, two_layers};

const PASSWORD: &str = "Basic dTpw";

fn user() -> Auth {
    Auth { username: "u".into(), password: "p".into(), ..Auth::default() }
}

fn token_server() -> Mock {
    Mock::serve(|_| Some(Answer::text("200 OK", r#"{"Token":"t","refresh_token":null}"#)))
}

fn wanting_tokens_of(server: &Mock) -> Mock {
    let challenge = format!("WWW-Authenticate: Bearer realm=\"{}/token\"", server.url());
    Mock::serve(move |request| {
        (request.authorization != "Bearer t").then(|| Answer::header("401 Unauthorized", &challenge))
    })
}

pub(crate) fn want_password(request: &Request) -> Option<Answer> {
    (request.authorization != PASSWORD).then(|| Answer::header("401 Unauthorized", "WWW-Authenticate: Basic"))
}

fn redirect(to: &str, request: &Request) -> Answer {
    Answer::header("307 Temporary Redirect", &format!("Location: {to}{}", request.target))
}

/// Returns the distinct authorization headers received since the last call.
fn authorizations(mock: &Mock) -> Vec<String> {
    let mut seen: Vec<_> = mock.requests().into_iter().map(|request| request.authorization).collect();
    seen.sort();
    seen.dedup();
    seen
}

#[test]
fn a_registry_that_has_moved_is_followed() {
    let Some(fixture) = fixture() else { return };
    let tokens = token_server();
    let new = wanting_tokens_of(&tokens).url();
    let old = Mock::serve(move |request| Some(redirect(&new, request)));
    let made = fixture.publish(&old.name("app:1"), &user());
    assert_eq!(authorizations(&tokens), [PASSWORD]);
    assert_eq!(fixture.pull(&fixture.store("two"), &old.name("app:1"), &Auth::default()), Ok(made));
    assert_eq!(authorizations(&old), [""]);
}

#[test]
fn storage_and_its_realm_get_no_password() {
    let Some(fixture) = fixture() else { return };
    let tokens = token_server();
    let storage = wanting_tokens_of(&tokens);
    let there = storage.url();
    let registry = Mock::serve(move |request| {
        let is_blob = request.target.contains("/blobs/") && request.method != "POST";
        want_password(request).or_else(|| is_blob.then(|| redirect(&there, request)))
    });
    let made = fixture.publish(&registry.name("app:1"), &user());
    assert_eq!(fixture.pull(&fixture.store("two"), &registry.name("app:1"), &user()), Ok(made));
    assert_eq!(authorizations(&tokens), [""]);
    assert_eq!(authorizations(&storage), ["", "Bearer t"]);
}

#[test]
fn an_upload_location_elsewhere_gets_no_password() {
    let Some(fixture) = fixture() else { return };
    let other = Mock::serve(want_password);
    let location = format!("Location: {}/v2/app/blobs/uploads/1?signature=secret", other.url());
    let registry = Mock::serve(move |request| {
        want_password(request)
            .or_else(|| request.is("POST", "").then(|| Answer::header("202 Accepted", &location)))
    });
    let store = fixture.store("one");
    let name = registry.name("app:1");
    image(&store, &two_layers(), &name);
    let error = fixture.push(&store, &name, &user()).expect_err("no password there");
    assert!(error.ends_with("is not sent there") && !error.contains("secret"), "{error}");
    assert_eq!(authorizations(&other), [""]);
}

#[test]
fn an_authorization_server_cannot_pass_credentials_on() {
    let Some(fixture) = fixture() else { return };
    let other = token_server();
    let there = other.url();
    let name = wanting_tokens_of(&Mock::serve(move |request| Some(redirect(&there, request)))).name("app:1");
    fixture.publish(&name, &user());
    assert_eq!(authorizations(&other), [""]);
    let auth = Auth { identity_token: "secret".into(), ..Auth::default() };
    let error = fixture.pull(&fixture.store("two"), &name, &auth).expect_err("the token is in the body");
    assert!(error.contains("refused redirect") && other.requests().is_empty(), "{error}");
}

#[test]
fn a_loop_of_redirects_ends() {
    let Some(fixture) = fixture() else { return };
    for part in ["/v2/", "/manifests/"] {
        let mock = Mock::serve(move |request| request.target.contains(part).then(|| redirect("", request)));
        let error = fixture.pull(&fixture.store("one"), &mock.name("app:1"), &user()).expect_err("a loop");
        assert!(error.ends_with("stopped after 10 redirects"), "{error}");
    }
}
