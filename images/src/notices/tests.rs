//! Tests the notices of fake crates and packages, and of this computer's toolchain.

use hostos_api::Arch;
use serde_json::{Value, json};

use super::debian::Control;
use super::*;

fn directory_with(files: &[(&str, &str)]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    for (path, text) in files {
        let path = dir.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    dir
}

/// Returns the notices for a fake workspace, in which `rmachine` depends on the crate `name`. That crate contains
/// `files`, and its build script uses `builder`.
fn of_crate(name: &str, license: Option<&str>, builder: &str, files: &[(&str, &str)]) -> io::Result<Notices> {
    let workspace = directory_with(&[("LICENSE", "Our terms")]);
    let dir = directory_with(files);
    let package = |name: &str| {
        json!({"id": name, "name": name, "version": "1.0.0", "license": license, "authors": ["Its Author"],
               "manifest_path": dir.path().join("Cargo.toml"), "source": (name != "rmachine").then_some("registry")})
    };
    let uses = |name: &str, kind: Value| json!({"name": name, "pkg": name, "dep_kinds": [{ "kind": kind }]});
    let packages = ["rmachine", name, builder, "for-tests"].map(package);
    let metadata: crates::Metadata = serde_json::from_value(json!({
        "workspace_root": workspace.path(),
        "packages": packages,
        "resolve": {"nodes": [
            {"id": "rmachine", "deps": [uses(name, Value::Null), uses("for-tests", "dev".into())]},
            {"id": name, "deps": [uses(builder, "build".into()), uses("rmachine", Value::Null)]},
        ]},
    }))?;
    metadata.programs()
}

#[test]
fn linked_crates_and_their_c_libraries_are_listed_with_their_licence_files() {
    let header =
        "#define ZSTD_VERSION_MAJOR 1\n#define ZSTD_VERSION_MINOR  5\n#define ZSTD_VERSION_RELEASE 7";
    let files = [
        ("MIT-LICENSE", "Terms of the crate"),
        ("zstd/COPYING", "Terms of the library"),
        ("zstd/lib/zstd.h", header),
        ("src/license.rs", "Unrelated"),
        ("tests/LICENSE", "Unrelated"),
    ];
    let notices = of_crate("zstd-sys", Some("MIT"), "cc", &files).unwrap();
    let listed = Vec::from_iter(notices.components().iter().map(|it| format!("{} {}", it.name, it.version)));
    assert_eq!(listed, ["rmachine 1.0.0", "zstd-sys 1.0.0", "zstd 1.5.7"]);
    let text = notices.to_text();
    let counts = ["Our terms", "Terms of the crate", "Terms of the library", "Unrelated"]
        .map(|it| text.matches(it).count());
    assert_eq!(counts, [1, 1, 1, 0]);
}

#[test]
fn a_crate_without_a_licence_file_gets_the_standard_texts() {
    let text = of_crate("bare", Some("MIT/Apache-2.0"), "autocfg", &[]).unwrap().to_text();
    for expected in
        ["MIT OR Apache-2.0", "Its Author", "Permission is hereby granted", "Grant of Patent License"]
    {
        assert!(text.contains(expected), "{expected}");
    }
}

#[test]
fn a_crate_without_a_licence_or_with_unknown_c_code_is_refused() {
    let error = of_crate("bare", None, "autocfg", &[]).unwrap_err();
    assert_eq!(error.to_string(), "bare 1.0.0 has no licence text");
    let error = of_crate("new-sys", Some("MIT"), "cc", &[]).unwrap_err();
    assert!(error.to_string().contains("the C code in the crate new-sys has no notice"), "{error}");
}

#[test]
fn equal_terms_appear_once_and_no_copyright_line_is_lost() {
    let (_, apache) = texts::standard("Apache-2.0").remove(0);
    let mut notices = Notices::default();
    for (part, text) in [
        (Part::Programs, format!("Copyright First\n{apache}")),
        (Part::Kernel, format!("{}Copyright Second", apache.replace('\n', "\r\n  "))),
    ] {
        notices.add(Component::new(part, "a", "1", None), vec![("LICENSE".to_owned(), text)]).unwrap();
    }
    let counts = |text: String| {
        ["Grant of Patent License", "Copyright First", "Copyright Second"].map(|it| text.matches(it).count())
    };
    assert_eq!(counts(notices.to_text()), [1, 1, 1]);
    assert_eq!(counts(notices.of_parts(|part| part == Part::Programs).to_text()), [1, 1, 0]);
}

#[test]
fn a_package_names_the_exact_sources_that_it_was_built_from() {
    let sources = |more: &str| {
        let control = Control::of_debian(&format!("Package: binary\nVersion: 1:2+b1\n{more}"), "trixie");
        Vec::from_iter(control.sources("linux").iter().map(Source::file_name))
    };
    assert_eq!(sources(""), ["source-binary_1_2_b1.tar"]);
    assert_eq!(sources("Source: linux"), ["source-linux_1_2_b1.tar"]);
    assert_eq!(
        sources("Source: signed (6+1)\nBuilt-Using: gcc (= 12), linux (= 6-1)"),
        ["source-signed_6_1.tar", "source-linux_6-1.tar"]
    );
}

#[test]
fn a_package_needs_a_copyright_file_and_gets_the_texts_that_it_refers_to() {
    let root = directory_with(&[("usr/share/doc/a/copyright", "See /usr/share/common-licenses/LGPL-2.1.")]);
    let files = Control::of_debian("Package: a", "trixie").texts(root.path()).unwrap();
    assert!(files[0].1.contains("Version 2.1, February 1999"));
    assert!(Control::of_debian("Package: b", "trixie").texts(root.path()).is_err());
}

#[test]
fn without_dpkg_the_compiler_reports_the_versions_of_its_libraries() {
    if !cfg!(target_env = "gnu") {
        must_run::skip("this computer does not use glibc");
        return;
    }
    let mut notices = Notices::default();
    toolchain::add_glibc(&mut notices, Arch::NATIVE, None).unwrap();
    toolchain::add_libgcc(&mut notices, Arch::NATIVE, None).unwrap();
    assert!(notices.components()[1].version.starts_with(|it: char| it.is_ascii_digit()));
    let text = notices.to_text();
    for expected in
        ["\nglibc 2.", "Source: source-glibc_2.", "LESSER GENERAL", "GCC RUNTIME LIBRARY EXCEPTION"]
    {
        assert!(text.contains(expected), "{expected}");
    }
}

#[test]
fn rusts_page_becomes_plain_text_with_each_quote_once() {
    let files = toolchain::texts_of_page(
        "<h3>a</h3><pre>&#60;MIT&#62;</pre><h3>b</h3><pre>&#60;MIT&#62;</pre></body>",
    );
    let texts = Vec::from_iter(files.iter().map(|(_, text)| text.as_str()));
    assert_eq!(texts, ["a\n[See notice 01 of rust-std.]\nb\n[See notice 01 of rust-std.]\n", "<MIT>"]);
}
