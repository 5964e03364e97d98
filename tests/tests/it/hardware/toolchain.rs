//! Tests that the image works when it is built with Debian unstable's GCC, glibc and Rust.
//! `xtask/src/newest_toolchain.rs` builds that image.

use anyhow::{Context as _, Result, ensure};
use system_tests::{Release, Workstation, busybox};

/// The kernel's bit mask for a terminal's speed. It and the speed codes below are defined here because glibc, since
/// 2.42, has other values under the same names.
const CBAUD: u32 = 0x100f;
const B57600: u32 = 0x1001;
const B115200: u32 = 0x1002;

#[test]
fn the_image_of_the_newest_toolchain_boots_with_the_right_console_speed() -> Result<()> {
    let image = Release::find()?.dir().with_file_name("vm-newest-toolchain");
    let here = Workstation::new()?;
    // The timeout is long, because this image's programs are not optimised.
    here.rmachine(&["create", "--timeout=600", "--qemu-image", &image.to_string_lossy(), "m"])?;

    ensure!(speed_code(&here)? == B115200);
    here.as_root("m", "stty -F /dev/console 57600")?;
    ensure!(speed_code(&here)? == B57600);

    here.docker("m", &["import", &busybox(here.store())?.to_string_lossy(), "box"])?;
    let greeting = here.docker("m", &["run", "--rm", "box", "sh", "-c", "echo hello"])?;
    ensure!(greeting == "hello\n", "{greeting}");
    Ok(())
}

/// The console's speed as it is in the kernel's control flags.
fn speed_code(here: &Workstation) -> Result<u32> {
    let settings = here.as_root("m", "stty -g -F /dev/console")?;
    let control_flags = settings.split(':').nth(2).with_context(|| format!("stty printed {settings}"))?;
    Ok(u32::from_str_radix(control_flags, 16)? & CBAUD)
}
