//! Sets the limits that only pods use: huge page limits, and values for cgroup v2 files given by name.

use super::CgroupSet;
use super::create::enable_controllers;
use super::layout::v1_dir;
use crate::error::{At, RuntimeError};

impl CgroupSet {
    /// Limits the container's use of huge pages of one size, such as `2MB`. The limit is in bytes.
    ///
    /// A limit of 0 is accepted even if the host lacks the `hugetlb` controller, because kubelet sends a zero limit for
    /// every page size that the kernel supports.
    pub fn set_hugepage_limit(&self, page_size: &str, bytes: u64) -> Result<(), RuntimeError> {
        let suffix = if self.is_v1() { "limit_in_bytes" } else { "max" };
        let name = format!("hugetlb.{page_size}.{suffix}");
        let value = bytes.to_string();
        if !self.write_if_present(&name, &value)? && bytes > 0 {
            return Err(unsupported(&name, NO_FILE));
        }
        // Limit reservations too if the kernel supports it, so that a program fails at `mmap` instead of dying of
        // SIGBUS later.
        self.write_if_present(&format!("hugetlb.{page_size}.rsvd.{suffix}"), &value).map(drop)
    }

    /// Writes a file of cgroup v2, such as `memory.oom.group` or `memory.high`.
    pub fn set_unified(&self, name: &str, value: &str) -> Result<(), RuntimeError> {
        if self.is_v1() {
            return Err(unsupported(name, "it needs cgroup v2, and this host has v1"));
        }
        // A kernel without swap support lacks this file, but already satisfies a swap limit of 0.
        let is_met = name == "memory.swap.max" && value == "0";
        if self.write_if_present(name, value)? || is_met { Ok(()) } else { Err(unsupported(name, NO_FILE)) }
    }

    /// Writes the cgroup file `name`. The part of `name` before the first dot selects the controller. Returns false if
    /// this host does not have the file.
    fn write_if_present(&self, name: &str, value: &str) -> Result<bool, RuntimeError> {
        let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._".contains(&byte));
        let Some((controller, _)) = name.split_once('.').filter(|(first, _)| is_plain && !first.is_empty())
        else {
            return Err(unsupported(name, "it is not the name of a cgroup file"));
        };
        let dir = if self.is_v1() { v1_dir(&self.spec, controller) } else { self.spec.v2.as_ref() };
        let Some(dir) = dir else { return Ok(false) };
        let file = dir.join(name);
        if !self.is_v1() && !file.exists() {
            enable_controllers(dir, &self.spec.path, &[controller]);
        }
        if !file.exists() {
            return Ok(false);
        }
        std::fs::write(&file, value).at("write", file).map(|()| true)
    }
}

const NO_FILE: &str = "no cgroup controller of this host has such a file";

fn unsupported(name: &str, why: &str) -> RuntimeError {
    RuntimeError::Unsupported { what: format!("set {name}"), why: why.into() }
}

#[cfg(test)]
mod tests {
    use engine_shim::spec::Cgroup;

    use super::*;

    #[test]
    fn on_v2_files_are_written_by_name_and_missing_ones_are_refused() {
        let top = tempfile::tempdir().unwrap();
        let dir = top.path().join("id");
        std::fs::create_dir(&dir).unwrap();
        let files =
            ["hugetlb.2MB.max", "hugetlb.2MB.rsvd.max", "memory.oom.group"].map(|name| dir.join(name));
        for file in &files {
            std::fs::write(file, "max").unwrap();
        }
        let set = CgroupSet { spec: Cgroup { v2: Some(dir), path: "/id".into(), ..Cgroup::default() } };
        set.set_hugepage_limit("2MB", 4096).unwrap();
        set.set_unified("memory.oom.group", "1").unwrap();
        assert_eq!(files.map(|file| std::fs::read_to_string(file).unwrap()), ["4096", "4096", "1"]);

        set.set_hugepage_limit("1GB", 0).unwrap();
        assert_eq!(std::fs::read_to_string(top.path().join("cgroup.subtree_control")).unwrap(), "+hugetlb");
        set.set_unified("memory.swap.max", "0").unwrap();
        assert!(set.set_hugepage_limit("1GB", 1).is_err());
        for name in ["memory.nosuch", "../cgroup.subtree_control", "..", "memory"] {
            assert!(set.set_unified(name, "1").is_err(), "{name}");
        }
    }

    #[test]
    fn on_v1_without_the_controller_only_a_limit_of_zero_passes() {
        let set = CgroupSet { spec: Cgroup { v1: vec!["/nonexistent/cpu/x".into()], ..Cgroup::default() } };
        set.set_hugepage_limit("2MB", 0).unwrap();
        assert!(set.set_hugepage_limit("2MB", 1).is_err());
        let error = set.set_unified("memory.high", "1").unwrap_err();
        assert_eq!(error.to_string(), "cannot set memory.high: it needs cgroup v2, and this host has v1");
    }
}
