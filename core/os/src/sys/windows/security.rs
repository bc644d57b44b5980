//! The ACL of private files.

use std::os::windows::io::AsRawHandle;
use std::{io, ptr};

use windows_sys::Win32::Foundation::LocalFree;
use windows_sys::Win32::Security::Authorization::{
    ConvertSidToStringSidW, ConvertStringSecurityDescriptorToSecurityDescriptorW, SDDL_REVISION_1,
};
use windows_sys::Win32::Security::{GetTokenInformation, SECURITY_ATTRIBUTES, TOKEN_QUERY, TOKEN_USER, TokenUser};
use windows_sys::Win32::System::Threading::{GetCurrentProcess, OpenProcessToken};

use super::win32::{check, owned, string, wide};

/// Calls `create` with attributes that admit only this user, the system and administrators. The object inherits nothing
/// from its parent, and a directory passes the same ACL on.
pub fn privately<T>(create: impl FnOnce(&SECURITY_ATTRIBUTES) -> io::Result<T>) -> io::Result<T> {
    let text = wide(format!("D:P(A;OICI;FA;;;{})(A;OICI;FA;;;SY)(A;OICI;FA;;;BA)", user()?));
    let mut descriptor = ptr::null_mut();
    // SAFETY: the call reads a string, and allocates the descriptor.
    check(unsafe {
        ConvertStringSecurityDescriptorToSecurityDescriptorW(
            text.as_ptr(),
            SDDL_REVISION_1,
            &mut descriptor,
            ptr::null_mut(),
        )
    })?;
    let size = size_of::<SECURITY_ATTRIBUTES>() as u32;
    let created = create(&SECURITY_ATTRIBUTES { nLength: size, lpSecurityDescriptor: descriptor, bInheritHandle: 0 });
    // SAFETY: nothing refers to it any more.
    unsafe { LocalFree(descriptor) };
    created
}

/// The SID of this process's user.
fn user() -> io::Result<String> {
    // A SID has at most 68 bytes.
    let (mut token, mut buffer, mut text) = (ptr::null_mut(), [0u64; 16], ptr::null_mut());
    let (size, user) = (size_of_val(&buffer) as u32, buffer.as_mut_ptr().cast::<TOKEN_USER>());
    // SAFETY: each call writes what the next one reads. The buffer is aligned, and has `size` bytes.
    unsafe {
        check(OpenProcessToken(GetCurrentProcess(), TOKEN_QUERY, &mut token))?;
        let token = owned(token)?;
        check(GetTokenInformation(token.as_raw_handle(), TokenUser, user.cast(), size, &mut 0))?;
        check(ConvertSidToStringSidW((*user).User.Sid, &mut text))?;
        let sid = string(text);
        LocalFree(text.cast());
        Ok(sid)
    }
}
