//! The arm64 probe, which creates one virtual machine and closes it again.

use std::path::Path;

use libc::c_ulong;

use crate::device::{CREATE_VM, call, fd, open, request};

const CHECK_EXTENSION: c_ulong = request(0, 0x03, 0);
const CAP_ARM_VM_IPA_SIZE: c_ulong = 165;

pub(crate) fn create_machine(device: &Path) -> Result<(), String> {
    let kvm = open(device)?;
    // The machine type gives the width of the guest's physical addresses. The default of 40 bits is more than some CPUs
    // support.
    let bits = call(&kvm, CHECK_EXTENSION, CAP_ARM_VM_IPA_SIZE, "KVM_CHECK_EXTENSION")?;
    drop(fd(call(&kvm, CREATE_VM, bits.unsigned_abs().into(), "KVM_CREATE_VM")?));
    Ok(())
}
