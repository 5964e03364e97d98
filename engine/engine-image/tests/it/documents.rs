//! Tests manifests and configurations that rely on the leniency of Go's JSON decoder.

use engine_image::Digest;
use engine_image::registry::Auth;

use crate::fixture;
use crate::mock::{Answer, Mock};

/// Serves an image without layers, and returns its name.
fn serve(config: &'static str) -> String {
    let digest = Digest::of(config.as_bytes());
    let manifest =
        format!(r#"{{"SchemaVersion":2,"config":{{"Digest":"{digest}","urls":null}},"layers":null}}"#);
    let mock = Mock::serve(move |request| {
        Some(Answer::text("200 OK", if request.is("GET", "/blobs/") { config } else { &manifest }))
    });
    mock.name("app:1")
}

#[test]
fn nulls_and_other_cases_survive_a_pull_a_restart_and_a_load() {
    let Some(fixture) = fixture() else { return };
    let name = serve(
        r#"{"os":"linux","author":null,"config":{"entrypoint":["a"],"user":"7","volumes":{"/v":null}}}"#,
    );
    let id = fixture.pull(&fixture.store("one"), &name, &Auth::default()).expect("pulled");
    let restarted = fixture.store("one");
    let loaded = fixture.store("two");
    let mut archive = Vec::new();
    restarted.save(&restarted.plan_save(&[name]).expect("known"), &mut archive).expect("saved");
    loaded.load(&archive[..], true, &*fixture.sink()).expect("loaded");
    for store in [restarted, loaded] {
        let config = store.image(&id).expect("there").config.config.clone().expect("read");
        assert_eq!((config.user.as_str(), config.entrypoint), ("7", Some(vec!["a".to_owned()])));
    }
}

#[test]
fn a_stored_image_with_a_field_that_was_skipped_still_opens() {
    let Some(fixture) = fixture() else { return };
    let config = br#"{"config":{"user":7}}"#;
    let id = Digest::of(config);
    let path = fixture.store("one").root().join(format!("images/{}.json", id.hex()));
    std::fs::write(path, config).expect("written");
    assert!(fixture.store("one").image(&id).is_some());
}

#[test]
fn an_image_for_windows_is_refused() {
    let Some(fixture) = fixture() else { return };
    let pulled = fixture.pull(&fixture.store("one"), &serve(r#"{"os":"windows"}"#), &Auth::default());
    assert_eq!(pulled, Err(r#"image operating system "windows" cannot be used on this platform"#.into()));
}
