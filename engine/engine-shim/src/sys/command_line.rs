//! Changes what `/proc/PID/cmdline` and `/proc/PID/environ` show for this process.

use std::io;

/// `struct prctl_mm_map` of the kernel.
#[repr(C)]
struct MemoryMap {
    start_code: u64,
    end_code: u64,
    start_data: u64,
    end_data: u64,
    start_brk: u64,
    brk: u64,
    start_stack: u64,
    arg_start: u64,
    arg_end: u64,
    env_start: u64,
    env_end: u64,
    auxv: u64,
    auxv_size: u32,
    exe_fd: u32,
}

/// Replaces the arguments and environment that `/proc` shows, for a process that continues without an exec. The strings
/// are never freed.
pub fn set_command_line<'a>(args: impl Iterator<Item = &'a str>, env: &[String]) -> io::Result<()> {
    let mut text = Vec::new();
    for arg in args {
        text.extend_from_slice(arg.as_bytes());
        text.push(0);
    }
    let args_length = text.len() as u64;
    for entry in env {
        text.extend_from_slice(entry.as_bytes());
        text.push(0);
    }
    let end = text.len() as u64;
    let start = Box::leak(text.into_boxed_slice()).as_ptr() as u64;
    let stat = std::fs::read_to_string("/proc/self/stat")?;
    let fields = fields(&stat).ok_or(io::ErrorKind::InvalidData)?;
    // SAFETY: requests the end of the heap, and moves nothing.
    let brk = unsafe { libc::sbrk(0) } as u64;
    let map = MemoryMap {
        start_code: fields[0],
        end_code: fields[1],
        start_stack: fields[2],
        start_data: fields[3],
        end_data: fields[4],
        start_brk: fields[5],
        brk,
        arg_start: start,
        arg_end: start + args_length,
        env_start: start + args_length,
        env_end: start + end,
        auxv: 0,
        auxv_size: 0,
        exe_fd: u32::MAX,
    };
    // SAFETY: the kernel reads the map during the call. Afterwards it reads the argument and environment strings, which
    // are never freed. The rest of the map repeats values that the kernel already has.
    let done = unsafe {
        libc::prctl(libc::PR_SET_MM, libc::PR_SET_MM_MAP, &raw const map, size_of::<MemoryMap>(), 0)
    };
    super::check(done.into()).map(drop)
}

/// Extracts these addresses from `/proc/self/stat`: code start and end, stack start, data start and end, and heap
/// start. The process name in parentheses may contain any character.
fn fields(stat: &str) -> Option<[u64; 6]> {
    let (_, after) = stat.rsplit_once(") ")?;
    let all: Vec<&str> = after.split(' ').collect();
    // `all` begins with the file's third field.
    let mut wanted = [26, 27, 28, 45, 46, 47].into_iter().map(|n: usize| all.get(n - 3)?.parse().ok());
    let mut out = [0; 6];
    for field in &mut out {
        *field = wanted.next()??;
    }
    Some(out)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_name_with_parentheses_shifts_nothing() {
        let rest: Vec<String> = (4..=52).map(|n| n.to_string()).collect();
        let stat = format!("7 (a) b) S {}\n", rest.join(" "));
        assert_eq!(super::fields(&stat), Some([26, 27, 28, 45, 46, 47]));
        assert_eq!(super::fields("7 (a) S 1"), None);
    }
}
