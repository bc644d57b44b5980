//! Identity files and certificates.

use std::ffi::{c_char, c_int};
use std::time::Duration;

use bruit_core::runtime::{certify, identity};

use crate::convert::{put_text, text};
use crate::error::guard;

/// Gets the public key of an identity file, creating the file if it does not exist. Pass the same path as the option
/// "identity".
///
/// \param buf, cap, len a string buffer for the key, as 64 hexadecimal digits.
/// \return BRUIT_OK, BRUIT_E_BUFFER, or:
///         - BRUIT_E_AUTH: the file is readable by other users.
///         - BRUIT_E_INVALID: the file is not an identity file.
///         - BRUIT_E_IO: the file cannot be read or created.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_identity(file: *const c_char, buf: *mut c_char, cap: usize, len: *mut usize) -> c_int {
    guard(|| {
        // SAFETY: NULL or a string, as the caller promises.
        let public = identity(unsafe { text("file", file) }?)?;
        // SAFETY: NULL or `cap` bytes, NULL or valid, as the caller promises.
        unsafe { put_text(&public, buf, cap, len) }
    })
}

/// Signs a certificate that binds a name to an identity, and stores it in that identity's file. Nodes with the
/// option "identity_authority" admit only members that this authority has certified. On error, nothing changes.
///
/// \param authority_file the authority's own identity file.
/// \param member_file the identity file to certify.
/// \param cluster the member's option "cluster", or "" if it has none.
/// \param name the member's name.
/// \param lifetime_ms how long the certificate is valid for joining. 0 never expires.
/// \return BRUIT_OK, or the errors of bruit_identity().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_identity_certify(
    authority_file: *const c_char,
    member_file: *const c_char,
    cluster: *const c_char,
    name: *const c_char,
    lifetime_ms: u64,
) -> c_int {
    guard(|| {
        // SAFETY: NULL or strings, as the caller promises.
        let (authority, member) =
            unsafe { (text("authority_file", authority_file)?, text("member_file", member_file)?) };
        // SAFETY: as above.
        let (cluster, name) = unsafe { (text("cluster", cluster)?, text("name", name)?) };
        let lifetime = (lifetime_ms > 0).then(|| Duration::from_millis(lifetime_ms));
        certify(authority, member, cluster, name, lifetime)?;
        Ok(0)
    })
}
