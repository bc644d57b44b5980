//! Creates files and directories that only their owner can access, whatever the umask or the parent's ACL. Existing
//! ones keep their permissions. Files are opened for reading and writing.
//!
//! What root creates in another user's directory belongs to that user, so that `sudo` cannot lock a service out.

use std::fs::File;
use std::io;
use std::path::Path;

pub use bruit_secrets::open_to_others;

use crate::sys::fs;
pub use crate::sys::fs::{copy_access, create_private_dir as create_dir, is_in_group_volume, is_provisioned};
pub use crate::sys::fs::{keep_owner, vet};
pub use crate::sys::trust::Trust;

/// Truncates an existing file.
pub fn create(path: &Path) -> io::Result<File> {
    fs::open_private(path, false, true)
}

/// Fails if the file exists.
pub fn create_new(path: &Path) -> io::Result<File> {
    fs::open_private(path, true, false)
}

pub fn open_or_create(path: &Path) -> io::Result<File> {
    fs::open_private(path, false, false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::durable;
    use crate::file::{FileExt, id_at, id_of};

    #[test]
    fn a_private_file_with_a_long_path_can_be_renamed_while_it_is_open() {
        let top = std::env::temp_dir().join(format!("bruit-private-{}", std::process::id()));
        let directory = top.join("é".repeat(100)).join("x".repeat(200));
        durable::create_dir_all(&directory).unwrap();
        let [new, old] = ["new", "old"].map(|name| directory.join(name));
        create(&old).unwrap().write_all_at(b"old", 0).unwrap();
        let file = create_new(&new).unwrap();
        assert_eq!(create_new(&new).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(open_to_others(&file).unwrap(), None);
        assert_ne!(id_at(&old).unwrap(), id_of(&file).unwrap());
        durable::rename(&new, &old).unwrap();
        assert_eq!(id_at(&old).unwrap(), id_of(&file).unwrap());
        file.write_all_at(b"new", 1).unwrap();
        assert_eq!(io::read_to_string(open_or_create(&old).unwrap()).unwrap(), "\0new");
        assert_eq!(create(&old).unwrap().metadata().unwrap().len(), 0);
        drop(file);
        std::fs::remove_dir_all(top).unwrap();
    }

    #[test]
    fn the_shell_is_open_to_other_users() {
        let shell = File::open(crate::command::shell("").get_program()).unwrap();
        assert!(open_to_others(&shell).unwrap().is_some());
    }
}
