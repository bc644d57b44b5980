//! The verdict of `fs::vet`.

/// Whether only this user controls a directory or a secret file. The texts continue a sentence that begins with its path.
#[derive(Debug, PartialEq, Eq)]
pub enum Trust {
    Private,
    Repaired(String),
    Refused(String),
}
