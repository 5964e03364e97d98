//! Tests the manual's site as an installed user opens it: from files, without a network. `cargo xtask docs` builds it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use dashboard_tests::{Browser, Tab};
use serde_json::json;

const PHONE_WIDTH: u32 = 390;

fn site() -> PathBuf {
    let site = PathBuf::from(std::env::var_os("MANUAL_SITE").unwrap_or_default());
    if !site.join("index.html").exists() {
        must_run::skip("MANUAL_SITE does not name the site that `cargo xtask docs` builds");
    }
    site.canonicalize().unwrap()
}

/// Returns the HTML of every page below a directory.
fn pages(directory: &Path) -> BTreeMap<PathBuf, String> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(pages(&path));
        } else if path.extension().is_some_and(|extension| extension == "html") {
            found.insert(path.clone(), fs::read_to_string(path).unwrap());
        }
    }
    found
}

/// Returns the name of each element that has `attribute`, with the attribute's value.
fn attributes<'a>(html: &'a str, attribute: &str) -> Vec<(&'a str, &'a str)> {
    let start = format!(" {attribute}=\"");
    let of_tag = |tag: &'a str| Some((tag.split(' ').next()?, tag.split_once(&start)?.1.split('"').next()?));
    html.split('<').filter_map(|rest| of_tag(rest.split_once('>')?.0)).collect()
}

#[test]
fn no_link_is_dead_and_no_page_needs_the_network() {
    let site = site();
    let pages = pages(&site);
    let mut faults = Vec::new();
    let mut anchors = 0;
    for (path, html) in &pages {
        for (element, target) in [attributes(html, "href"), attributes(html, "src")].concat() {
            if element == "a" && target.contains(':') {
                continue;
            }
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            let file = if file.is_empty() { path.clone() } else { path.with_file_name(file) };
            let has_anchor = |file: &PathBuf| {
                anchor.is_empty()
                    || pages.get(file).is_some_and(|html| html.contains(&format!(" id=\"{anchor}\"")))
            };
            if !file.canonicalize().is_ok_and(|file| file.starts_with(&site) && has_anchor(&file)) {
                faults.push(format!("{}: {target}", path.display()));
            }
            anchors += usize::from(!anchor.is_empty());
        }
    }
    assert!(anchors > 1000, "only {anchors} links to headings were checked");
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn a_reader_finds_pages_by_the_sidebar_and_by_searching() {
    let site = site();
    let home = tempfile::tempdir().unwrap();
    let browser = Browser::start_offline(home.path());
    let tab = browser.open(&format!("file://{}/index.html", site.display()));
    tab.waits_for_page("index.html");
    tab.picture("manual-index");
    follow(&tab, "#sidebar a", "^Volumes$", "guides/volumes.html");
    tab.sees("#sidebar a.active", "^Volumes$");
    tab.picture("manual-guide");

    search(&tab, "cluster user add");
    tab.picture("manual-search");
    follow(&tab, "#searchresults a", "rmachine cluster user add", "commands/rmachine-cluster-user-add.html");
    tab.sees("main li", "--role <ROLE>.*Role of the user");
    tab.sees("main pre", "rmachine cluster user add .*--role");
    tab.emulate(1360, 860, "dark");
    tab.picture("manual-command");
    assert_eq!(browser.failed_requests(), Vec::<String>::new());
}

#[test]
fn the_pages_fit_a_phone() {
    let site = site();
    let home = tempfile::tempdir().unwrap();
    let browser = Browser::start_offline(home.path());
    let tab = browser.open("about:blank");
    tab.emulate(PHONE_WIDTH, 844, "light");
    for page in ["index", "guides/dashboard", "reference/commands", "commands/rmachine-create"] {
        tab.call("Page.navigate", json!({"url": format!("file://{}/{page}.html", site.display())}));
        tab.waits_for_page(&format!("{page}.html"));
        tab.picture(&format!("manual-phone-{}", page.replace('/', "-")));
        let overflows =
            "[...document.querySelectorAll('html, #content')].some(it => it.scrollWidth > it.clientWidth)";
        assert_eq!(tab.eval(overflows), false, "{page}");
    }
    tab.click("#sidebar-toggle", "");
    tab.eval("until(() => document.querySelector('#sidebar').getBoundingClientRect().left === 0)");
    tab.picture("manual-phone-sidebar");
    follow(&tab, "#sidebar a", "^Volumes$", "guides/volumes.html");
    search(&tab, "Patroni");
    tab.sees("#searchresults li:first-child a", "A database");
    tab.picture("manual-phone-search");
    assert_eq!(browser.failed_requests(), Vec::<String>::new());
}

fn search(tab: &Tab<'_>, words: &str) {
    // The button works once the index has been loaded.
    tab.eval("until(() => window.search.index).then(settled)");
    tab.click("#search-toggle", "");
    tab.fill("#searchbar", words);
    tab.call("Input.dispatchKeyEvent", json!({"type": "keyUp", "key": "a"}));
    tab.sees("#searchresults a", "");
}

/// Clicks a link, and waits until the browser has loaded `page`.
#[track_caller]
fn follow(tab: &Tab<'_>, selector: &str, pattern: &str, page: &str) {
    // The script must have returned before the page is replaced.
    tab.eval(&format!(
        "until(() => match({selector:?}, {pattern:?})).then(link => void setTimeout(() => link.click()))"
    ));
    tab.waits_for_page(page);
}
