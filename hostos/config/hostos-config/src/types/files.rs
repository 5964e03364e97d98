//! Files, directories and links as a config declares them, and the section that holds them.

use super::{Disk, Filesystem, Luks, Raid, Resource, section};

section! {
    /// The config's section for disks, filesystems and files.
    pub struct Storage {
        /// The directories to create.
        pub directories: Vec<Directory>,
        /// The disks to partition.
        pub disks: Vec<Disk>,
        /// The files to write.
        pub files: Vec<File>,
        /// The filesystems to create.
        pub filesystems: Vec<Filesystem>,
        /// Symbolic and hard links.
        pub links: Vec<Link>,
        /// The encrypted volumes to create (since spec 3.2).
        pub luks: Vec<Luks>,
        /// The software RAID arrays to create.
        pub raid: Vec<Raid>,
    }

    /// A directory.
    pub struct Directory {
        /// The directory's group. The default is root.
        pub group: Owner,
        /// Whether to first remove whatever exists at the path.
        pub overwrite: Option<bool>,
        /// The directory's absolute path.
        pub path: String,
        /// The directory's owner. The default is root.
        pub user: Owner,
        /// The directory's permissions. The default is 0755.
        pub mode: Option<i64>,
    }

    /// A regular file.
    pub struct File {
        /// The file's group. The default is root.
        pub group: Owner,
        /// Whether to replace whatever exists at the path, instead of failing.
        pub overwrite: Option<bool>,
        /// The file's absolute path.
        pub path: String,
        /// The file's owner. The default is root.
        pub user: Owner,
        /// The contents to append to the file, in order.
        pub append: Vec<Resource>,
        /// The file's contents. If unset, an existing file is kept, and a new file is empty.
        pub contents: Resource,
        /// The file's permissions. The default is 0644.
        pub mode: Option<i64>,
    }

    /// A symbolic or hard link.
    pub struct Link {
        /// The link's group. The default is root.
        pub group: Owner,
        /// Whether to first remove whatever exists at the path.
        pub overwrite: Option<bool>,
        /// The link's absolute path.
        pub path: String,
        /// The link's owner. The default is root.
        pub user: Owner,
        /// Whether to create a hard link instead of a symbolic link.
        pub hard: Option<bool>,
        /// The path that the link points to.
        pub target: Option<String>,
    }

    /// A user or group, by number or by name.
    pub struct Owner {
        /// The numeric user or group id.
        pub id: Option<i64>,
        /// The user or group name, which is looked up in the target's account files.
        pub name: Option<String>,
    }
}
