//! Files with the identities of members.

use std::ffi::{c_char, c_int};
use std::time::Duration;

use bruit_core::runtime::{certify, identity};

use crate::convert::{put_text, text};
use crate::error::guard;

/// Reads the public key of the identity in a file, as 64 hexadecimal digits. The file is made if there is none: it is the
/// value of the option "identity". docs/operations/security.md explains identities.
///
/// \param buf receives the digits with a NUL. May be NULL if `cap` is 0, to ask for the size.
/// \param len receives the length without the NUL, or on BRUIT_E_BUFFER the size that `buf` needs. May be NULL.
/// \return BRUIT_OK; BRUIT_E_AUTH: other users can read the file; BRUIT_E_INVALID: the file has something else in it;
///         BRUIT_E_IO: it cannot be read or made; BRUIT_E_BUFFER.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_identity(file: *const c_char, buf: *mut c_char, cap: usize, len: *mut usize) -> c_int {
    guard(|| {
        // SAFETY: NULL or a text, as the caller promises.
        let public = identity(unsafe { text("file", file) }?)?;
        // SAFETY: NULL or `cap` bytes, NULL or valid, as the caller promises.
        unsafe { put_text(&public, buf, cap, len) }
    })
}

/// Confirms as an authority that a name belongs to an identity, and writes this certificate into the file of the identity.
/// Nodes with the option "identity_authority" accept only members with a certificate of that authority.
///
/// \param authority_file the authority's own identity.
/// \param member_file the identity that gets the certificate.
/// \param cluster the option "cluster" of the member, "" if it has none.
/// \param name the name of the member.
/// \param lifetime_ms for how long the member can join with it. 0: for ever.
/// \return BRUIT_OK; otherwise as bruit_identity(), and nothing has changed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_identity_certify(
    authority_file: *const c_char,
    member_file: *const c_char,
    cluster: *const c_char,
    name: *const c_char,
    lifetime_ms: u64,
) -> c_int {
    guard(|| {
        // SAFETY: NULL or texts, as the caller promises.
        let (authority, member) =
            unsafe { (text("authority_file", authority_file)?, text("member_file", member_file)?) };
        // SAFETY: as above.
        let (cluster, name) = unsafe { (text("cluster", cluster)?, text("name", name)?) };
        let lifetime = (lifetime_ms > 0).then(|| Duration::from_millis(lifetime_ms));
        certify(authority, member, cluster, name, lifetime)?;
        Ok(0)
    })
}
