//! The x86 probe, which times a loop on one virtual CPU in real mode.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;
use std::ptr;
use std::time::Duration;

use libc::{c_int, c_ulong, c_void};
use nix::time::{ClockId, clock_gettime};

use crate::device::{CREATE_VM, call, fd, open, request};

/// The number of iterations of the loop.
const TURNS: u32 = 300_000;
const MEMORY: usize = 64 * 1024;

const EXIT_IO: u32 = 2;

const GET_VCPU_MMAP_SIZE: c_ulong = request(0, 0x04, 0);
const CREATE_VCPU: c_ulong = request(0, 0x41, 0);
const SET_USER_MEMORY_REGION: c_ulong = request(1, 0x46, size_of::<MemoryRegion>());
const RUN: c_ulong = request(0, 0x80, 0);
const SET_REGS: c_ulong = request(1, 0x82, size_of::<Registers>());
const GET_SREGS: c_ulong = request(2, 0x83, size_of::<SpecialRegisters>());
const SET_SREGS: c_ulong = request(1, 0x84, size_of::<SpecialRegisters>());

#[repr(C)]
struct MemoryRegion {
    slot: u32,
    flags: u32,
    guest_phys_addr: u64,
    memory_size: u64,
    userspace_addr: u64,
}

/// `struct kvm_regs`: rax to r15, then rip and rflags.
#[repr(C)]
#[derive(Default)]
struct Registers {
    general: [u64; 16],
    rip: u64,
    rflags: u64,
}

/// `struct kvm_sregs`, of which only the code segment at its start is named here.
#[repr(C, align(8))]
struct SpecialRegisters {
    code_base: u64,
    code_limit: u32,
    code_selector: u16,
    rest: [u8; 298],
}

/// Runs the loop and returns the processor time it took, or why it could not run.
pub(crate) fn time_loop(device: &Path) -> Result<Duration, String> {
    let kvm = open(device)?;
    let vm = fd(call(&kvm, CREATE_VM, 0, "KVM_CREATE_VM")?);
    let memory = Mapping::anonymous(MEMORY)?;
    memory.write(&program());
    let region = MemoryRegion {
        slot: 0,
        flags: 0,
        guest_phys_addr: 0,
        memory_size: MEMORY as u64,
        userspace_addr: memory.address as u64,
    };
    call(&vm, SET_USER_MEMORY_REGION, &raw const region as c_ulong, "KVM_SET_USER_MEMORY_REGION")?;
    let processor = fd(call(&vm, CREATE_VCPU, 0, "KVM_CREATE_VCPU")?);
    let size = call(&kvm, GET_VCPU_MMAP_SIZE, 0, "KVM_GET_VCPU_MMAP_SIZE")?;
    let shared = Mapping::of(&processor, usize::try_from(size).unwrap_or(0))?;
    set_registers(&processor)?;
    // The first run is not timed. It maps the memory, which is slow under nested virtualization and says nothing about
    // the CPU.
    call(&processor, RUN, 0, "KVM_RUN")?;
    let start = processor_time()?;
    call(&processor, RUN, 0, "KVM_RUN")?;
    match shared.exit_reason() {
        EXIT_IO => Ok(processor_time()?.saturating_sub(start)),
        other => Err(format!("the virtual CPU stopped for reason {other}")),
    }
}

/// Returns real-mode code that writes to port 0x10, counts ecx down to 0, writes to the port again and halts.
fn program() -> Vec<u8> {
    let mut code = vec![0xE6, 0x10, 0x66, 0xB9];
    code.extend(TURNS.to_le_bytes());
    code.extend([0x66, 0x49, 0x75, 0xFC, 0xE6, 0x10, 0xF4]);
    code
}

fn set_registers(processor: &OwnedFd) -> Result<(), String> {
    let mut special = SpecialRegisters { code_base: 0, code_limit: 0, code_selector: 0, rest: [0; 298] };
    call(processor, GET_SREGS, &raw mut special as c_ulong, "KVM_GET_SREGS")?;
    special.code_base = 0;
    special.code_selector = 0;
    call(processor, SET_SREGS, &raw const special as c_ulong, "KVM_SET_SREGS")?;
    let registers = Registers { rflags: 2, ..Registers::default() };
    call(processor, SET_REGS, &raw const registers as c_ulong, "KVM_SET_REGS")?;
    Ok(())
}

fn processor_time() -> Result<Duration, String> {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID)
        .map(Duration::from)
        .map_err(|error| format!("no clock for this thread: {error}"))
}

struct Mapping {
    address: *mut c_void,
    length: usize,
}

impl Mapping {
    fn anonymous(length: usize) -> Result<Self, String> {
        Self::map(length, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS, -1)
    }

    /// Maps the `kvm_run` structure of a virtual CPU.
    fn of(processor: &OwnedFd, length: usize) -> Result<Self, String> {
        if length < 16 {
            return Err(format!("KVM shares only {length} bytes with a virtual CPU"));
        }
        Self::map(length, libc::MAP_SHARED, processor.as_raw_fd())
    }

    fn map(length: usize, flags: c_int, fd: c_int) -> Result<Self, String> {
        // SAFETY: a new mapping at an address of the kernel's choice touches nothing that exists.
        let address =
            unsafe { libc::mmap(ptr::null_mut(), length, libc::PROT_READ | libc::PROT_WRITE, flags, fd, 0) };
        if address == libc::MAP_FAILED {
            return Err(format!("could not map memory: {}", io::Error::last_os_error()));
        }
        Ok(Self { address, length })
    }

    fn write(&self, bytes: &[u8]) {
        assert!(bytes.len() <= self.length, "the program fits its memory");
        // SAFETY: the mapping is ours, writable and long enough, and no processor runs yet.
        unsafe { ptr::copy_nonoverlapping(bytes.as_ptr(), self.address.cast::<u8>(), bytes.len()) };
    }

    /// Reads `exit_reason` from `struct kvm_run`.
    fn exit_reason(&self) -> u32 {
        // SAFETY: the mapping is at least 16 bytes long and page aligned; the kernel writes the
        // field before KVM_RUN returns.
        unsafe { ptr::read_volatile(self.address.cast::<u8>().add(8).cast::<u32>()) }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: address and length are those of our own mapping, which is no longer in use.
        unsafe { libc::munmap(self.address, self.length) };
    }
}
