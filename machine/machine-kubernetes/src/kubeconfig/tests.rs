//! Tests that compare users' kubeconfigs before and after a change.

use std::os::unix::fs::PermissionsExt as _;

use super::*;

const USERS: &str = r#"apiVersion: v1
clusters:
- cluster:
    insecure-skip-tls-verify: yes
    server: https://work.example:6443
  name: work
contexts:
- context:
    cluster: work
    namespace: "1_000"
    user: me
  name: work
current-context: work
kind: Config
preferences: {}
users:
- name: me
  user:
    exec:
      args:
      - --region
      - "two\nlines"
      env: null
"#;

fn entry(directory: &str) -> Entry<'_> {
    Entry { cluster: "k", port: 26443, ca: "CA", directory: Path::new(directory) }
}

fn add_to(files: &[PathBuf]) -> Result<Vec<PathBuf>> {
    select(files, &entry("/store"), &["/bin/rmachine".into(), "kubeconfig".into()])
}

fn with(contents: &[&str]) -> (tempfile::TempDir, Vec<PathBuf>) {
    let directory = tempfile::tempdir().unwrap();
    let files: Vec<PathBuf> =
        (0..contents.len()).map(|index| directory.path().join(index.to_string())).collect();
    files.iter().zip(contents).for_each(|(file, text)| fs::write(file, text).unwrap());
    (directory, files)
}

fn current(file: &Path) -> String {
    read(file).unwrap().get(CURRENT).text().to_owned()
}

#[test]
fn adding_and_removing_leaves_the_users_file_as_it_was() {
    let (_directory, files) = with(&[USERS]);
    add_to(&files).unwrap();
    let first = fs::read_to_string(&files[0]).unwrap();
    add_to(&files).unwrap();
    assert_eq!(fs::read_to_string(&files[0]).unwrap(), first);
    assert!(
        first.contains("server: \"https://127.0.0.1:26443\"") && current(&files[0]) == "rmachine-k",
        "{first}"
    );
    assert_eq!(files[0].metadata().unwrap().permissions().mode() & 0o777, 0o600);
    remove(&files[0], "k", Path::new("/another-store")).unwrap();
    assert_eq!(fs::read_to_string(&files[0]).unwrap(), first);
    remove(&files[0], "k", Path::new("/store")).unwrap();
    assert_eq!(fs::read_to_string(&files[0]).unwrap().replace("context: \"work\"", "context: work"), USERS);
}

#[test]
fn in_a_list_the_files_that_kubectl_believes_are_changed() {
    let ours = standalone(&entry(""), "", "").replace("rmachine-k", "other");
    let (directory, mut files) = with(&["", &ours]);
    files.insert(0, directory.path().join("missing"));
    assert_eq!(add_to(&files).unwrap(), [files[1].clone(), files[1].clone()]);
    assert!(!files[0].exists() && fs::read_to_string(&files[2]).unwrap() == ours);

    fs::write(&files[0], USERS).unwrap();
    assert_eq!(add_to(&files).unwrap(), [files[1].clone(), files[0].clone()]);
    assert_eq!(current(&files[0]), "rmachine-k");
    assert_eq!(unselect(&files).unwrap().as_deref(), Some("work"));
    assert_eq!((unselect(&files).unwrap(), current(&files[0])), (None, "work".to_owned()));
    assert_eq!(super::files(Some(":".into()), Some("/h".into())).unwrap(), [Path::new("/h/.kube/config")]);
}

#[test]
fn a_link_stays_and_json_and_aliases_keep_their_values() {
    let (directory, files) =
        with(&[r#"{"users": [{"name": "a", "user": &u {"token": "007"}}, {"name": "b", "user": *u}]}"#]);
    let link = directory.path().join("link");
    std::os::unix::fs::symlink(&files[0], &link).unwrap();
    add_to(std::slice::from_ref(&link)).unwrap();
    let config = read(&files[0]).unwrap();
    assert!(link.is_symlink());
    assert_eq!(find(&config, "users", "b").unwrap().get("user").get("token"), &Node::Quoted("007".into()));
}

#[test]
fn a_file_that_cannot_be_changed_safely_is_left_alone() {
    let foreign = USERS.replace("  name: work\ncurrent", "  name: rmachine-k\ncurrent");
    for (text, reason) in [
        ("a: [", "not a kubeconfig"),
        ("a: 1\n---\nb: 2", "must be one YAML document"),
        ("users: me", "`users` is not a list"),
        ("a: !!binary aGk=", "YAML tag"),
        (&foreign, "that rmachine did not add"),
    ] {
        let (_directory, files) = with(&[text]);
        assert!(add_to(&files).unwrap_err().message.contains(reason), "{reason}");
        assert_eq!(fs::read_to_string(&files[0]).unwrap(), text);
    }
    let (directory, files) = with(&[USERS]);
    assert!(add_to(&[directory.path().into()]).unwrap_err().message.contains("regular file"));
    fs::write(directory.path().join("0.lock"), "").unwrap();
    assert!(add_to(&files).unwrap_err().hint.ends_with("0.lock"));
}
