//! Random bytes from the system.

use bruit_base::error::{Code, Error, Result};

pub fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes)
        .map_err(|e| Error::new(Code::Io, format!("cannot get random bytes from the system: {e}")))?;
    Ok(bytes)
}
