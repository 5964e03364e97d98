//! Creates a volume that has its files from the first moment.
//!
//! The files are written to a directory without `volume.json`, which the engine's next start deletes. Writing that file
//! is the last step, so after a kill or a power cut the volume is either complete or absent.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::PoisonError;

use engine_core::{Error, Result, mounts};
use engine_host::clock;
use engine_image::dirfd::remove_tree;

use super::{Entry, Volume, Volumes};
use crate::durable;

/// The directory that is being filled. No volume can have this name.
const SEEDING: &str = ".seeding";

impl Volumes {
    /// Creates a volume whose files `fill` writes, unless a volume has its name. Returns whether it was created. Only one
    /// `fill` runs at a time. Blocking.
    pub fn seed(&self, wanted: Volume, fill: impl FnOnce(&Path) -> Result<()>) -> Result<bool> {
        mounts::check_volume_name(&wanted.name).map_err(Error::bad)?;
        let _turn = self.seeding.lock().unwrap_or_else(PoisonError::into_inner);
        if self.get(&wanted.name).is_some() {
            return Ok(false);
        }
        let directory = self.root.join(SEEDING);
        remove_if_present(&directory)?;
        let data = directory.join("_data");
        fs::create_dir_all(&data)?;
        let created = fill(&data).and_then(|()| Ok(self.publish(&directory, wanted)?));
        if let Err(error) = remove_if_present(&directory) {
            tracing::warn!(%error, "could not remove an unused copy of a volume's first files");
        }
        created
    }

    fn publish(&self, directory: &Path, wanted: Volume) -> io::Result<bool> {
        rustix::fs::syncfs(File::open(directory)?)?;
        let mut all = self.table();
        if all.entries.contains_key(&wanted.name) {
            return Ok(false);
        }
        let volume = Volume { created: clock::now(), ..wanted };
        let target = self.root.join(&volume.name);
        // This fails if a volume with an unreadable description is in the way.
        fs::rename(directory, &target)?;
        if let Err(error) = durable::write_new(&target.join("volume.json"), &volume, &[], &[&self.root]) {
            // Otherwise a later volume of this name would take over the directory.
            fs::rename(&target, directory)?;
            return Err(error);
        }
        all.entries.insert(volume.name.clone(), Entry { volume, ..Entry::default() });
        Ok(true)
    }
}

fn remove_if_present(directory: &Path) -> io::Result<()> {
    if directory.exists() { remove_tree(directory) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data() -> Volume {
        Volume { name: "data".into(), ..Volume::default() }
    }

    fn write(text: &'static str) -> impl FnOnce(&Path) -> Result<()> {
        move |directory| Ok(fs::write(directory.join(text), text)?)
    }

    fn files(volumes: &Volumes) -> Vec<std::ffi::OsString> {
        fs::read_dir(volumes.data_dir("data")).unwrap().map(|entry| entry.unwrap().file_name()).collect()
    }

    #[test]
    fn a_volume_is_seeded_completely_and_only_once() {
        let root = tempfile::tempdir().unwrap();
        let open = || Volumes::open(root.path().to_owned()).unwrap();
        let volumes = open();
        let failing = |directory: &Path| write("half")(directory).and(Err(Error::bad("the disk is full")));
        assert!(volumes.seed(data(), failing).is_err());
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);

        // An engine that is killed during the copy leaves this.
        fs::create_dir_all(root.path().join(SEEDING).join("_data/half")).unwrap();
        let volumes = open();
        assert_eq!(volumes.list(), []);
        assert!(volumes.seed(data(), write("first")).unwrap());
        let volumes = open();
        assert!(!volumes.seed(data(), write("second")).unwrap());
        assert_eq!(files(&volumes), ["first"]);
    }

    #[test]
    fn a_volume_that_appears_during_the_copy_is_kept() {
        let root = tempfile::tempdir().unwrap();
        let volumes = Volumes::open(root.path().to_owned()).unwrap();
        let overtaken = |directory: &Path| {
            volumes.create(data()).unwrap();
            write("theirs")(&volumes.data_dir("data"))?;
            write("ours")(directory)
        };
        assert!(!volumes.seed(data(), overtaken).unwrap());
        assert_eq!(files(&volumes), ["theirs"]);
    }
}
