//! Issues certificates and revocations as text, so that neither the authority's secret nor a member's has to travel.

use std::fmt;
use std::path::Path;

use super::identity::IdentityFile;
use bruit_os::clock;
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::hex::{hex, unhex};
use bruit_proto::id::NodeName;
use bruit_proto::time::Duration;
use bruit_proto::wire::certificate::{Certificate, Revocation, Role};
use bruit_proto::wire::identity::PublicKey;

/// What a certificate's signature covers besides the identity. Its text has the three fields in hexadecimal, with dots
/// between them.
#[derive(Clone, Debug)]
pub struct Subject {
    pub authority: PublicKey,
    pub name: String,
    pub cluster: String,
}

impl Subject {
    pub(super) fn parse(text: &str) -> Option<Subject> {
        let [authority, name, cluster] = *Vec::from_iter(text.split('.')) else { return None };
        let decode = |field: &str| {
            let bytes = (0..field.len()).step_by(2).map(|at| unhex(field.get(at..at + 2)?).map(|[byte]| byte));
            String::from_utf8(bytes.collect::<Option<_>>()?).ok()
        };
        Some(Subject { authority: unhex(authority)?, name: decode(name)?, cluster: decode(cluster)? })
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", hex(&self.authority), hex(self.name.as_bytes()), hex(self.cluster.as_bytes()))
    }
}

/// Issues a certificate that binds a name and a role to a public key, and returns it as text for
/// [`install_certificate`].
///
/// `authority` is an existing identity file, and `cluster` the option of that name. The holder can start for
/// `lifetime`, or indefinitely with `None`. Fails like [`identity`](crate::runtime::identity), and with `E_INVALID` for
/// a malformed key or name.
pub fn issue_certificate(
    authority: impl AsRef<Path>,
    public_key: &str,
    cluster: &str,
    name: &str,
    role: Role,
    lifetime: Option<Duration>,
) -> Result<String> {
    NodeName::new(name)?;
    let (authority, mut bytes) = (IdentityFile::open_existing(authority.as_ref())?.identity(), Vec::new());
    let expiry = lifetime.map(|lifetime| (clock::wall().0 / 1000).saturating_add(lifetime.as_secs().max(1)));
    Certificate::issue(&authority, cluster, name, &parse_key(public_key)?, role, expiry).write(&mut bytes);
    Ok(format!(
        "{}.{}",
        Subject { authority: authority.public(), name: name.into(), cluster: cluster.into() },
        hex(&bytes)
    ))
}

/// Stores a certificate in an existing identity file. A node uses it from its next start.
///
/// Fails like [`identity`](crate::runtime::identity), and with `E_INVALID` if the certificate is damaged or for another
/// identity.
pub fn install_certificate(file: impl AsRef<Path>, certificate: &str) -> Result<()> {
    let (path, parts) = (file.as_ref(), certificate.trim().rsplit_once('.'));
    let mut file = IdentityFile::open_existing(path)?;
    let parsed =
        parts.and_then(|(subject, signed)| Subject::parse(subject).zip(Certificate::read(&unhex::<72>(signed)?)));
    let public = file.identity().public();
    let Some((subject, certificate)) =
        parsed.filter(|(of, signed)| signed.is_from(&[of.authority], &of.cluster, &of.name, &public))
    else {
        let text = format!(
            "identity {}: the certificate is damaged, or not for its public key {}; nothing changed",
            path.display(),
            hex(&public)
        );
        return Err(Error::new(Code::Invalid, text));
    };
    (file.subject, file.certificate) = (Some(subject), Some(certificate));
    file.write()
}

/// Signs the revocation of a public key, and returns it as text for [`Node::revoke`](crate::runtime::Node::revoke).
/// Fails like [`issue_certificate`].
pub fn issue_revocation(authority: impl AsRef<Path>, public_key: &str, cluster: &str) -> Result<String> {
    let authority = IdentityFile::open_existing(authority.as_ref())?.identity();
    Ok(hex(&Revocation::issue(&authority, cluster, &parse_key(public_key)?).0))
}

fn parse_key(text: &str) -> Result<PublicKey> {
    let malformed = || {
        Error::new(
            Code::Invalid,
            "the public key is malformed: expected the 64 hexadecimal digits of `bruit identity show`",
        )
    };
    unhex(text.trim()).ok_or_else(malformed)
}
