//! Tests the registry client against strict, static and flaky registries, which behave differently from the registry
//! that Debian packages.

use std::sync::atomic::{AtomicUsize, Ordering};

use engine_image::Reference;
use engine_image::registry::Auth;

use crate::mock::{Answer, Mock, Request};
use crate::{fixture, image, two_layers};

fn count(requests: &[Request], method: &str, part: &str) -> usize {
    requests.iter().filter(|request| request.is(method, part)).count()
}

#[test]
fn an_unchanged_image_costs_no_download() {
    let Some(fixture) = fixture() else { return };
    let mock = Mock::serve(|_| None);
    let name = mock.name("app:1");
    let anonymous = Auth::default();
    let one = fixture.store("one");
    let made = image(&one, &two_layers(), &name);
    fixture.push(&one, &name, &anonymous).expect("pushed");
    let two = fixture.store("two");
    assert_eq!(fixture.pull(&two, &name, &anonymous), Ok(made.id));
    mock.requests();
    fixture.reported();

    let up_to_date = format!(r#"{{"status":"Status: Image is up to date for {name}"}}"#);
    // The store remembers the pulled manifest across a restart.
    drop(two);
    let two = fixture.store("two");
    assert_eq!(fixture.pull(&two, &name, &anonymous), Ok(made.id));
    let reported = fixture.reported();
    assert_eq!((reported.len(), reported.last()), (3, Some(&up_to_date)), "{reported:?}");
    let requests = mock.requests();
    assert_eq!((count(&requests, "HEAD", "/manifests/1"), requests.len()), (1, 1), "{requests:?}");

    // Nothing is downloaded for a pull by digest either, or for a pull into the store that pushed the image.
    let digest = two.digests_of(&made.id).remove(0);
    fixture.pull(&two, &digest, &anonymous).expect("pulled");
    fixture.pull(&one, &name, &anonymous).expect("pulled");
    assert_eq!(count(&mock.requests(), "GET", ""), 0);

    // Another image under the same name is noticed.
    let newer = image(&one, &two_layers()[..1], &name);
    fixture.push(&one, &name, &anonymous).expect("pushed");
    assert_eq!(fixture.pull(&two, &name, &anonymous), Ok(newer.id));
}

#[test]
fn all_tags_come_with_one_summary() {
    let Some(fixture) = fixture() else { return };
    let mock = Mock::serve(|request| {
        let tags = r#"{"name":"app","tags":["1","2"]}"#;
        request.is("GET", "/tags/list").then(|| Answer::Say("200 OK", String::new(), tags.into()))
    });
    let one = fixture.store("one");
    let anonymous = Auth::default();
    for tag in ["app:1", "app:2"] {
        image(&one, &two_layers()[..1], &mock.name(tag));
        fixture.push(&one, &mock.name(tag), &anonymous).expect("pushed");
    }
    fixture.reported();
    let two = fixture.store("two");
    let repository = Reference::parse(&mock.name("app")).expect("fine");
    for news in ["Downloaded newer image for", "Image is up to date for"] {
        let sink = fixture.sink();
        let pulled = fixture.client.pull_all(&two, &repository, &anonymous, None, &sink);
        assert_eq!(fixture.runtime.block_on(pulled).expect("pulled").len(), 2);
        let reported = fixture.reported();
        let summaries: Vec<_> = reported.iter().filter(|line| line.contains("Status: ")).collect();
        assert_eq!(summaries, [&format!(r#"{{"status":"Status: {news} {repository}"}}"#)], "{reported:?}");
    }
}

#[test]
fn a_mount_that_is_refused_becomes_an_upload() {
    let Some(fixture) = fixture() else { return };
    let forbidden = |request: &Request| {
        let rejection = r#"{"errors":[{"code":"UNAUTHORIZED","message":"authentication required"}]}"#;
        let refused = request.is("POST", "from=secret%2Fbase") || request.is("POST", "from=secret/base");
        refused.then(|| Answer::Say("401 Unauthorized", String::new(), rejection.into()))
    };
    let mock = Mock::serve(forbidden);
    let anonymous = Auth::default();
    let store = fixture.store("one");
    let base = mock.name("secret/base:1");
    let made = image(&store, &two_layers(), &base);
    fixture.push(&store, &base, &anonymous).expect("pushed");
    let blobs: Vec<Request> = mock.requests();
    assert_eq!(count(&blobs, "PUT", "/blobs/"), 3);

    let own = mock.name("own/app:1");
    store.tag(&made.id, &Reference::parse(&own).expect("fine")).expect("tagged");
    // The mock shares its blobs among all repositories, so make this server report every blob as missing.
    let strict = Mock::serve(move |request| {
        forbidden(request).or_else(|| {
            let missing = request.is("HEAD", "/blobs/");
            missing.then(|| Answer::Say("404 Not Found", String::new(), String::new()))
        })
    });
    let base = strict.name("secret/base:1");
    let own = strict.name("own/app:1");
    for name in [&base, &own] {
        store.tag(&made.id, &Reference::parse(name).expect("fine")).expect("tagged");
    }
    fixture.push(&store, &base, &anonymous).expect("pushed");
    strict.requests();
    fixture.push(&store, &own, &anonymous).expect("a refused mount does not end the push");
    let requests = strict.requests();
    assert_eq!(count(&requests, "POST", "mount="), 2, "{requests:?}");
    assert_eq!(count(&requests, "PUT", "/v2/own/app/blobs/"), 3, "{requests:?}");
}

#[test]
fn a_broken_upload_is_tried_again() {
    let Some(fixture) = fixture() else { return };
    let uploads = AtomicUsize::new(0);
    let mock = Mock::serve(move |request| {
        if !request.is("PUT", "/blobs/") {
            return None;
        }
        match uploads.fetch_add(1, Ordering::Relaxed) {
            0 => Some(Answer::HangUp),
            1 => Some(Answer::Say("503 Service Unavailable", String::new(), String::new())),
            _ => None,
        }
    });
    let name = mock.name("app:1");
    let store = fixture.store("one");
    let made = image(&store, &two_layers(), &name);
    fixture.push(&store, &name, &Auth::default()).expect("pushed");
    assert_eq!(count(&mock.requests(), "PUT", "/blobs/"), 5);
    assert_eq!(fixture.pull(&fixture.store("two"), &name, &Auth::default()), Ok(made.id));
}

#[test]
fn what_will_not_pass_is_not_tried_again() {
    let Some(fixture) = fixture() else { return };
    let rejection =
        r#"{"errors":[{"code":"DENIED","message":"requested access to the resource is denied"}]}"#;
    let mock = Mock::serve(move |request| {
        request.is("POST", "").then(|| Answer::Say("403 Forbidden", String::new(), rejection.into()))
    });
    let name = mock.name("app:1");
    let store = fixture.store("one");
    image(&store, &two_layers()[..1], &name);
    let error = fixture.push(&store, &name, &Auth::default()).expect_err("denied");
    assert_eq!(error, "denied: requested access to the resource is denied");
    assert_eq!(count(&mock.requests(), "POST", ""), 1);
}

#[test]
fn a_registry_may_say_anything_to_the_greeting() {
    let Some(fixture) = fixture() else { return };
    for status in ["403 Forbidden", "404 Not Found", "429 Too Many Requests"] {
        let mock = Mock::serve(move |request| {
            (request.target == "/v2/").then(|| Answer::Say(status, String::new(), String::new()))
        });
        let name = mock.name("app:1");
        let store = fixture.store(&status[..3]);
        image(&store, &two_layers()[..1], &name);
        fixture.push(&store, &name, &Auth::default()).expect(status);
        fixture.pull(&fixture.store("pulled"), &name, &Auth::default()).expect(status);
    }
}

/// Checks that credentials are sent from the first request on. Some registries hide repositories from anonymous users
/// instead of sending a challenge.
#[test]
fn credentials_go_along_from_the_first_request() {
    let Some(fixture) = fixture() else { return };
    let mock = Mock::serve(|request| {
        if !request.authorization.is_empty() {
            return None;
        }
        let challenge = "WWW-Authenticate: Basic realm=\"x\"\r\n".to_owned();
        let greeting = request.target == "/v2/";
        let status = if greeting { "401 Unauthorized" } else { "404 Not Found" };
        Some(Answer::Say(status, if greeting { challenge } else { String::new() }, String::new()))
    });
    let name = mock.name("app:1");
    let store = fixture.store("one");
    image(&store, &two_layers()[..1], &name);
    let known = Auth { username: "u".into(), password: "p".into(), ..Auth::default() };
    fixture.push(&store, &name, &known).expect("pushed");
    fixture.pull(&fixture.store("two"), &name, &known).expect("pulled");
}

#[test]
fn without_a_login_the_missing_credentials_are_named() {
    let Some(fixture) = fixture() else { return };
    let mock = Mock::serve(|request| {
        let challenge = "WWW-Authenticate: Basic realm=\"x\"\r\n".to_owned();
        request.authorization.is_empty().then(|| Answer::Say("401 Unauthorized", challenge, String::new()))
    });
    let name = mock.name("app:1");
    let store = fixture.store("one");
    image(&store, &two_layers()[..1], &name);
    let anonymous = Auth::default();
    assert_eq!(fixture.push(&store, &name, &anonymous), Err("no basic auth credentials".into()));
    let error = fixture.pull(&fixture.store("two"), &name, &anonymous).expect_err("no login");
    let url = format!("http://127.0.0.1:{}/v2/app/manifests/1", mock.port);
    assert_eq!(error, format!("Head \"{url}\": no basic auth credentials"));
}

#[test]
fn a_private_index_is_searched() {
    let Some(fixture) = fixture() else { return };
    let found = r#"{"results":[{"name":"me/app","star_count":7,"is_official":false,"description":null}]}"#;
    let mock = Mock::serve(move |request| {
        let searched = request.is("GET", "/v1/search?q=me%2Fapp&n=25");
        searched.then(|| Answer::Say("200 OK", String::new(), found.into()))
    });
    let known = Auth { username: "u".into(), password: "p".into(), ..Auth::default() };
    let search = |term: &str| fixture.runtime.block_on(fixture.client.search(&mock.name(term), 0, &known));
    let results = search("me/app").expect("found");
    assert_eq!((results[0].name.as_str(), results[0].star_count, results.len()), ("me/app", 7, 1));
    assert!(mock.requests().last().expect("searched").authorization.starts_with("Basic "));
    let error = search("other").expect_err("a registry of version 2 has no index");
    assert_eq!(error.to_string(), "Unexpected status code 404");
}

#[test]
fn the_reason_of_a_rejection_reaches_the_user() {
    let Some(fixture) = fixture() else { return };
    let mock = Mock::serve(|_| {
        Some(Answer::text("403 Forbidden", r#"{"errors":[{"code":"DENIED","message":"expired"}]}"#))
    });
    let store = fixture.store("one");
    let name = mock.name("app:1");
    image(&store, &two_layers(), &name);
    assert_eq!(fixture.push(&store, &name, &Auth::default()), Err("denied: expired".into()));

    let tokens = Mock::serve(|_| Some(Answer::text("401 Unauthorized", r#"{"details":"use a token"}"#)));
    let challenge = format!("WWW-Authenticate: Bearer realm=\"{}\"", tokens.url());
    let hub = Mock::serve(move |_| Some(Answer::header("401 Unauthorized", &challenge)));
    for (registry, reason) in [(mock, ": denied: expired"), (hub, ": unauthorized: use a token")] {
        let auth = Auth { username: "u".into(), server_address: registry.url(), ..Auth::default() };
        let error = fixture.runtime.block_on(fixture.client.login(&auth)).expect_err("rejected").report();
        assert!(error.ends_with(reason), "{error}");
    }
}
