//! Tests that files from a newer release are rejected and left unchanged.

use super::Home;

#[test]
fn newer_records_and_images_are_refused_untouched() {
    let home = Home::new();
    let files = [
        ("machines/m/config.json", r#"{"ConfigVersion": 5}"#),
        ("clusters/c/cluster.json", r#"{"version": 2}"#),
        ("images/9.0.0-0/manifest.json", r#"{"format": 99}"#),
    ];
    let files = files.map(|(path, text)| (home.path(".docker/machine").join(path), text));
    for (path, text) in &files {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    for line in [
        "start m",
        "inspect m",
        "rm -y m",
        "rm -f m",
        "create -d none --url x m",
        "cluster show c",
        "cluster rm -f c",
    ] {
        home.fails(line, 1, "a newer rmachine");
    }
    for line in ["create --qemu-image 9.0.0-0 w", "image rm 9.0.0-0"] {
        home.fails(line, 1, "has format 99");
    }
    for (path, text) in &files {
        assert_eq!(crate::read(path), *text);
    }
}
