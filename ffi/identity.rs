//! Identity files and certificates.

use std::ffi::{c_char, c_int};
use std::time::Duration;

use bruit_core::runtime::{certify, identity, install_certificate, issue_certificate, issue_revocation};

use crate::convert::{put_text, text};
use crate::error::guard;
use crate::node::{bruit_node, node_of};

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

/// Issues a certificate that binds a name and a role to a public key, as text for bruit_certificate_install().
///
/// \param authority_file the authority's identity file, which must exist.
/// \param public_key the result of bruit_identity() for the holder.
/// \param cluster, name, lifetime_ms as for bruit_identity_certify().
/// \param role "admin", "voter", "member" or "read-only".
/// \param buf, cap, len a string buffer for the certificate. 2 KiB always suffice.
/// \return BRUIT_OK, or the errors of bruit_identity().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_certificate_issue(
    authority_file: *const c_char,
    public_key: *const c_char,
    cluster: *const c_char,
    name: *const c_char,
    role: *const c_char,
    lifetime_ms: u64,
    buf: *mut c_char,
    cap: usize,
    len: *mut usize,
) -> c_int {
    // SAFETY: NULL or strings, NULL or `cap` bytes, NULL or valid, as the caller promises.
    guard(|| unsafe {
        let (authority, key) = (text("authority_file", authority_file)?, text("public_key", public_key)?);
        let (cluster, name, role) = (text("cluster", cluster)?, text("name", name)?, text("role", role)?.parse()?);
        let lifetime = (lifetime_ms > 0).then(|| Duration::from_millis(lifetime_ms));
        put_text(&issue_certificate(authority, key, cluster, name, role, lifetime)?, buf, cap, len)
    })
}

/// Stores a certificate in an existing identity file. A node uses it from its next start.
///
/// \return BRUIT_OK, or the errors of bruit_identity(). BRUIT_E_INVALID also means that the certificate is damaged
///         or for another identity.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_certificate_install(file: *const c_char, certificate: *const c_char) -> c_int {
    // SAFETY: NULL or strings, as the caller promises.
    guard(|| unsafe { install_certificate(text("file", file)?, text("certificate", certificate)?).map(|()| 0) })
}

/// Signs the revocation of a public key, as text for bruit_node_revoke(). Arguments and results are as for
/// bruit_certificate_issue().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_revocation_issue(
    authority_file: *const c_char,
    public_key: *const c_char,
    cluster: *const c_char,
    buf: *mut c_char,
    cap: usize,
    len: *mut usize,
) -> c_int {
    // SAFETY: NULL or strings, NULL or `cap` bytes, NULL or valid, as the caller promises.
    guard(|| unsafe {
        let (authority, key) = (text("authority_file", authority_file)?, text("public_key", public_key)?);
        put_text(&issue_revocation(authority, key, text("cluster", cluster)?)?, buf, cap, len)
    })
}

/// Stores and spreads a revocation. All members then exclude that identity permanently.
///
/// \return BRUIT_OK, or:
///         - BRUIT_E_INVALID: the text is not a revocation.
///         - BRUIT_E_AUTH: it is not from an "identity_authority" of this node, or is for another cluster.
///         - BRUIT_E_IO: it applies and spreads, but this node could not store it.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_node_revoke(node: *mut bruit_node, revocation: *const c_char) -> c_int {
    // SAFETY: NULL or a string, as the caller promises.
    guard(|| node_of(node)?.revoke(unsafe { text("revocation", revocation) }?).map(|()| 0))
}
