//! How long a source tree takes. It prints; what it is worth depends on the computer.

use std::fs;
use std::process::Command;
use std::time::Instant;

use crate::mounted::Mounted;

#[test]
#[ignore = "measures: wants a quiet computer"]
fn twenty_thousand_small_files() {
    let Some(dir) = Mounted::new(false) else { return };
    for outer in 0..200 {
        let directory = dir.here(&format!("d{outer}/src"));
        fs::create_dir_all(&directory).expect("made");
        for inner in 0..100 {
            fs::write(directory.join(format!("file{inner}.rs")), "x".repeat(2000)).expect("written");
        }
    }
    for script in ["find . -type f -printf '%s\\n' | wc -l", "ls -lR | wc -l", "grep -r nothing . | wc -l"] {
        for root in [&dir.here, &dir.there, &dir.there] {
            let start = Instant::now();
            let output = Command::new("sh").args(["-c", script]).current_dir(root).output().expect("sh runs");
            println!("{script}: {:?} {}", start.elapsed(), String::from_utf8_lossy(&output.stdout).trim());
        }
    }
}
