//! Tests that xorriso can read the bootable images that this crate builds.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

/// Returns xorriso's output for the image in `dir`, with whitespace collapsed. Any warning fails the test.
fn xorriso(dir: &Path, commands: &str) -> String {
    let mut xorriso = Command::new("xorriso");
    xorriso.args(["-return_with", "WARNING", "32", "-indev", "image.iso"]).args(commands.split(' '));
    let output = xorriso.current_dir(dir).output().expect("xorriso is installed");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn xorriso_extracts_the_files_and_finds_each_way_to_boot() {
    let dir = tempfile::tempdir().unwrap();
    // Enough for a listing of several sectors.
    let mut files: BTreeMap<_, _> = (0..60)
        .map(|number| (format!("release/File-{number}.json.sig"), vec![number; usize::from(number) * 100]))
        .collect();
    files.insert("EFI/debian/grub.cfg".to_owned(), b"boot".to_vec());
    for bios in [Some(&[7; 9001][..]), None] {
        fs::write(
            dir.path().join("image.iso"),
            iso9660::bootable("LABEL", &files, &[1; 8192], bios).unwrap(),
        )
        .unwrap();
        let report = xorriso(dir.path(), "-report_el_torito plain -report_system_area plain");
        for fact in ["UEFI y none", "MBR partition : 2 0x00 0xef", "MBR partition path : 2 /boot/efi.img"] {
            assert!(report.contains(fact), "{fact}: {report}");
        }
        for fact in ["BIOS y none", "boot-info-table", "grub2-boot-info", "grub2-mbr"] {
            assert_eq!(report.contains(fact), bios.is_some(), "{fact}: {report}");
        }
    }
    xorriso(dir.path(), "-osirrox on -chmod_r u+w / -- -extract / out -rollback_end");
    for (path, content) in files {
        assert_eq!(fs::read(dir.path().join("out").join(&path)).unwrap(), content, "{path}");
    }
}

#[test]
fn a_name_that_does_not_fit_is_refused() {
    let error = iso9660::bootable("LABEL", &[("x".repeat(200), Vec::new())].into(), &[], None).unwrap_err();
    assert!(error.to_string().contains("1 to 30 bytes"), "{error}");
}
