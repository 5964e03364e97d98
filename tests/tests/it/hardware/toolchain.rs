//! The image works when Debian unstable's GCC, glibc and Rust have built it. `xtask/src/newest_toolchain.rs` does that.

use anyhow::{Result, ensure};
use system_tests::{Release, Workstation, busybox};

#[test]
fn the_image_of_the_newest_toolchain_boots_with_the_right_console_speed() -> Result<()> {
    let image = Release::find()?.dir().with_file_name("vm-newest-toolchain");
    let here = Workstation::new()?;
    // Its programs are not optimised.
    here.rmachine(&["create", "--timeout=600", "--qemu-image", &image.to_string_lossy(), "m"])?;

    // stty reads the speed from the kernel, without glibc's conversion.
    let at_boot = here.as_root("m", "stty -F /dev/console")?;
    ensure!(at_boot.contains("speed 115200 baud"), "{at_boot}");
    let changed = here.as_root("m", "stty -F /dev/console 57600 && stty -F /dev/console")?;
    ensure!(changed.contains("speed 57600 baud"), "{changed}");

    here.docker("m", &["import", &busybox(here.store())?.to_string_lossy(), "box"])?;
    let greeting = here.docker("m", &["run", "--rm", "box", "sh", "-c", "echo hello"])?;
    ensure!(greeting == "hello\n", "{greeting}");
    Ok(())
}
