//! Random bytes from the system, or from the seed of a [simulated](crate::simulated) process.

use bruit_base::error::{Code, Error, Result};

pub fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    if let Some(process) = crate::simulated::current() {
        process.fill_random(&mut bytes);
        return Ok(bytes);
    }
    getrandom::fill(&mut bytes)
        .map_err(|e| Error::new(Code::Io, format!("cannot get random bytes from the system: {e}")))?;
    Ok(bytes)
}
