//! Tests Docker Hub mirrors. Docker Hub itself is never reached, because non-local requests go to a nonexistent proxy.
//! If a pull attempts to contact Docker Hub, the test knows that the pull has exhausted its mirrors.

use engine_image::registry::{Auth, Registry, RegistryConfig};
use engine_image::{Digest, Reference, Store};

use crate::{Fixture, fixture, image, registry, two_layers};

/// Pulls through these mirrors.
fn pull(fixture: &Fixture, store: &Store, name: &str, mirrors: &[String]) -> Result<Digest, String> {
    let config = RegistryConfig {
        mirrors: mirrors.to_vec(),
        proxies: engine_image::registry::Proxies {
            http: "http://127.0.0.1:9".into(),
            https: "http://127.0.0.1:9".into(),
            except: String::new(),
        },
        attempts: 1,
        ..RegistryConfig::default()
    };
    let reference = Reference::parse(name).expect("fine");
    let client = Registry::new(config);
    let auth = Auth::default();
    let sink = fixture.sink();
    let pulled = client.pull(store, &reference, &auth, None, &sink);
    fixture.runtime.block_on(pulled).map_err(|error| error.report())
}

#[test]
fn the_first_mirror_that_has_an_image_gives_it() {
    let Some(fixture) = fixture() else { return };
    let Some(empty) = registry(fixture.directory.path(), "") else { return };
    let Some(full) = registry(fixture.directory.path(), "") else { return };
    let one = fixture.store("one");
    let anonymous = Auth::default();
    let made = image(&one, &two_layers(), &format!("127.0.0.1:{}/library/app:1", full.port));
    fixture.push(&one, &format!("127.0.0.1:{}/library/app:1", full.port), &anonymous).expect("pushed");
    fixture.reported();
    let url = |port: u16| format!("http://127.0.0.1:{port}");
    // The first mirror is down, the second lacks the image, and the third has it.
    let mirrors = ["http://127.0.0.1:1".to_owned(), url(empty.port), url(full.port)];
    let two = fixture.store("two");
    assert_eq!(pull(&fixture, &two, "app:1", &mirrors), Ok(made.id));
    let reported = fixture.reported();
    assert_eq!(reported[0], r#"{"status":"Pulling from library/app","id":"1"}"#);
    assert!(
        reported.contains(&r#"{"status":"Status: Downloaded newer image for app:1"}"#.to_owned()),
        "{reported:?}"
    );
    assert_eq!(two.lookup("app:1").expect("under the hub's name").id, made.id);
}

#[test]
fn without_help_of_mirrors_the_hub_is_used() {
    let Some(fixture) = fixture() else { return };
    let Some(empty) = registry(fixture.directory.path(), "") else { return };
    let mirrors = ["http://127.0.0.1:1".to_owned(), format!("http://127.0.0.1:{}", empty.port)];
    let error = pull(&fixture, &fixture.store("one"), "app:1", &mirrors).expect_err("there is no hub");
    assert!(error.contains("https://registry-1.docker.io/v2/"), "{error}");
    // Mirrors are used only for Docker Hub.
    let other = "127.0.0.1:1/app:1";
    let error = pull(&fixture, &fixture.store("two"), other, &mirrors).expect_err("the port is closed");
    assert!(error.contains("127.0.0.1:1/v2/"), "{error}");
}
