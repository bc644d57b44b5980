//! The file with a node's identity: see [`wire::identity`](bruit_proto::wire::identity).
//!
//! ```text
//! # The identity of a member of a bruit cluster. Who has this file can speak as that member.
//! secret = 64 hexadecimal digits
//! start = in ms since 1970: when the last run began
//! certificate = its terms as a number, a blank, 128 hexadecimal digits
//! subject = whom it names (`certificates::Subject`); optional
//! ```
//!
//! A node creates the file if there is none. Each start rewrites the whole file, unless it is read-only. Any identity
//! can be the authority that certifies others.

use std::fmt::Write as _;
use std::fs;
use std::io::ErrorKind::{PermissionDenied, ReadOnlyFilesystem, ResourceBusy};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use zeroize::Zeroizing;

use super::certificates::{Subject, install_certificate, issue_certificate};
use bruit_os::random::random;
use bruit_os::{clock, durable, private};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::hex::{hex, unhex};
use bruit_proto::id::NodeName;
use bruit_proto::time::Duration;
use bruit_proto::wire::certificate::{Certificate, Role};
use bruit_proto::wire::identity::Identity;

/// Twenty times the size of a file with the longest name and label.
const FILE_MAX: u64 = 32 << 10;

/// The contents of an identity file.
pub struct IdentityFile {
    path: PathBuf,
    secret: Zeroizing<[u8; 32]>,
    start: u64,
    pub certificate: Option<Certificate>,
    /// Unknown if release 0.1.1 has written the file.
    pub subject: Option<Subject>,
}

/// Returns the public key of an identity file as 64 hexadecimal digits, creating the file if it does not exist.
///
/// # Errors
///
/// - `E_AUTH`: other users can read the file.
/// - `E_INVALID`: it is not an identity file.
/// - `E_IO`: it cannot be read or created.
pub fn identity(path: impl AsRef<Path>) -> Result<String> {
    Ok(hex(&IdentityFile::open(path.as_ref())?.identity().public()))
}

/// Issues a certificate that binds a member name to the identity in the file `member`, signs it with the identity in
/// the file `authority`, and writes it to `member`. A node with `identity_authority` accepts only members certified by
/// that authority.
///
/// `cluster` is the value of the `cluster` option. The member can join for `lifetime`, or indefinitely with `None`. It
/// creates missing files, and the certificate has no role; prefer [`issue_certificate`].
///
/// Fails like [`identity`], and with `E_INVALID` for an invalid member name. A failed call changes nothing.
pub fn certify(
    authority: impl AsRef<Path>,
    member: impl AsRef<Path>,
    cluster: &str,
    name: &str,
    lifetime: Option<Duration>,
) -> Result<()> {
    NodeName::new(name)?;
    identity(&authority)?;
    install_certificate(
        &member,
        &issue_certificate(authority, &identity(&member)?, cluster, name, Role::Unspecified, lifetime)?,
    )
}

impl IdentityFile {
    /// Reads the file, or makes one.
    pub(crate) fn open(path: &Path) -> Result<IdentityFile> {
        if !matches!(path.try_exists(), Ok(false)) {
            return IdentityFile::open_existing(path);
        }
        let secret = Zeroizing::new(random()?);
        let new = IdentityFile { path: path.into(), secret, start: 0, certificate: None, subject: None };
        new.write().map(|()| new)
    }

    pub fn open_existing(path: &Path) -> Result<IdentityFile> {
        let failed = |e| Error::io(format!("cannot read identity {}", path.display()), &e);
        let file = fs::File::open(path).map_err(failed)?;
        if let Some(finding) = private::open_to_others(&file).map_err(failed)?
            && !private::is_in_group_volume(path, &file.metadata().map_err(failed)?)
        {
            let text = format!("identity {}: other users may read or change it {finding}", path.display());
            return Err(Error::new(Code::Auth, text));
        }
        let text = Zeroizing::new(io::read_to_string(file.take(FILE_MAX + 1)).map_err(failed)?);
        if text.len() as u64 > FILE_MAX {
            return Err(Error::new(
                Code::Invalid,
                format!("identity {}: it exceeds 32 KiB; check the path", path.display()),
            ));
        }
        IdentityFile::read(path, &text)
    }

    fn read(path: &Path, text: &str) -> Result<IdentityFile> {
        let (mut secret, mut start, mut certificate, mut subject) = (None, 0, None, None);
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
        for (number, line) in lines.enumerate().filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
            let (key, value) = line.split_once('=').map_or((line, ""), |(key, value)| (key.trim(), value.trim()));
            let is_read = match key {
                "secret" => unhex(value).map(|bytes| secret = Some(Zeroizing::new(bytes))).is_some(),
                "start" => value.parse().map(|at| start = at).is_ok(),
                "certificate" => value
                    .split_once(' ')
                    .and_then(|(terms, signature)| Some((terms.parse().ok()?, unhex(signature.trim())?)))
                    .map(|(terms, signature)| certificate = Some(Certificate { terms, signature }))
                    .is_some(),
                "subject" => Subject::parse(value).map(|parsed| subject = Some(parsed)).is_some(),
                // Of a later version.
                _ => true,
            };
            if !is_read {
                // The value is not repeated, because it may be the secret.
                let text = format!("identity {}, line {}: {key} is malformed", path.display(), number + 1);
                return Err(Error::new(Code::Invalid, text));
            }
        }
        let Some(secret) = secret else {
            let text = format!("identity {}: expected a line with secret = 64 hexadecimal digits", path.display());
            return Err(Error::new(Code::Invalid, text));
        };
        Ok(IdentityFile { path: path.into(), secret, start, certificate, subject })
    }

    /// A new file replaces the old one.
    pub(super) fn write(&self) -> Result<()> {
        self.replace().map_err(|e| self.unwritten(&e))
    }

    fn unwritten(&self, e: &io::Error) -> Error {
        Error::io(format!("cannot write identity {}", self.path.display()), e)
    }

    fn replace(&self) -> io::Result<()> {
        let mut text = Zeroizing::new(String::from(
            "# The identity of a member of a bruit cluster. Who has this file can speak as that member.\n",
        ));
        let secret = Zeroizing::new(hex(&*self.secret));
        let _ = writeln!(text, "secret = {}\nstart = {}", *secret, self.start);
        if let Some(Certificate { terms, signature }) = &self.certificate {
            let _ = writeln!(text, "certificate = {terms} {}", hex(signature));
        }
        self.subject.iter().for_each(|subject| _ = writeln!(text, "subject = {subject}"));
        replace_private(&self.path, &text)
    }

    pub fn identity(&self) -> Identity {
        Identity::new(&self.secret, self.certificate)
    }

    /// A run begins. Returns its number, which is higher than that of all earlier runs, also if the clock has gone
    /// back. If the file cannot be changed, as the secrets of a container cannot, the clock alone decides.
    pub(crate) fn begin_run(&mut self) -> Result<u64> {
        self.start = clock::wall().0.max(self.start.saturating_add(1));
        // A rename would replace a file that is meant to be read-only.
        if fs::metadata(&self.path).is_ok_and(|file| private::is_provisioned(&file)) {
            return Ok(self.start);
        }
        let is_fixed = |kind| matches!(kind, PermissionDenied | ReadOnlyFilesystem | ResourceBusy);
        match self.replace() {
            Err(e) if !is_fixed(e.kind()) => Err(self.unwritten(&e)),
            _ => Ok(self.start),
        }
    }
}

/// Atomically replaces a file with one that only its owner can read.
pub fn replace_private(path: &Path, text: &str) -> io::Result<()> {
    let mut new = path.as_os_str().to_owned();
    // Containers can share a volume and a process ID.
    new.push(format!(".new-{}", hex(&random::<6>().map_err(io::Error::other)?)));
    let written = private::create_new(new.as_ref());
    let written = written.and_then(|mut file| {
        fs::metadata(path).map_or(Ok(()), |original| private::keep_owner(&file, &original))?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        durable::rename(new.as_ref(), path)
    });
    written.inspect_err(|_| _ = fs::remove_file(&new))
}

/// For `fuzz/`: any bytes as the file.
#[cfg(feature = "testing")]
pub fn fuzz(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    match IdentityFile::read(Path::new("identity"), text) {
        Ok(file) => assert!(text.to_ascii_lowercase().contains(&hex(&*file.secret))),
        Err(e) => assert!(e.code == Code::Invalid && e.text.len() < 100, "the error repeats no value: {e}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The keys are those of RFC 8032 §7.1.
    #[test]
    fn a_file_of_format_1_is_read_whole() {
        let secret = "9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60";
        let text =
            format!("# A comment.\nsecret = {secret}\nstart = 1798000000000\ncertificate = 7 {}\n", "ab".repeat(64));
        let file = IdentityFile::read(Path::new("a"), &text).unwrap();
        assert_eq!(hex(&file.identity().public()), "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a");
        assert_eq!(file.start, 1_798_000_000_000);
        assert_eq!(file.certificate, Some(Certificate { terms: 7, signature: [0xab; 64] }));
    }

    #[test]
    fn a_file_keeps_its_identity_and_counts_its_runs() {
        let directory = std::env::temp_dir().join(format!("bruit-identity-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        let [a, ca] = ["a", "ca"].map(|name| directory.join(name));
        let public = identity(&a).unwrap();
        assert_eq!((public.len(), identity(&a).unwrap()), (64, public.clone()));
        certify(&ca, &a, "shop", "a", Some(Duration::from_secs(60))).unwrap();
        let mut file = IdentityFile::open(&a).unwrap();
        assert!(file.certificate.is_some() && hex(&file.identity().public()) == public);
        // The clock goes back.
        file.start = u64::MAX / 2;
        assert_eq!(file.begin_run().unwrap(), u64::MAX / 2 + 1);
        assert_eq!(IdentityFile::open(&a).unwrap().start, u64::MAX / 2 + 1);

        // As an editor on Windows saves it.
        let text = fs::read_to_string(&a).unwrap();
        fs::write(&a, format!("\u{feff}{}", text.replace('\n', "\r\n"))).unwrap();
        assert_eq!(identity(&a).unwrap(), public);
        fs::write(&a, text.replace("secret = ", "secret = x")).unwrap();
        let refused = identity(&a).unwrap_err();
        assert!(refused.code == Code::Invalid && refused.text.contains("line 2"), "{refused}");
        #[cfg(unix)]
        {
            fs::set_permissions(&ca, std::os::unix::fs::PermissionsExt::from_mode(0o644)).unwrap();
            assert_eq!(identity(&ca).unwrap_err().code, Code::Auth);
        }
        fs::remove_dir_all(&directory).unwrap();
    }
}
