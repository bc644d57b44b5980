//! The inputs of a target that are worth keeping, in one file: each with its length (2 bytes, little-endian) in front.

use std::path::PathBuf;

/// A longer input finds nothing that a short one does not.
pub const LONGEST: usize = 4096;

/// Where the inputs of a target are kept.
pub fn path(target: &str) -> PathBuf {
    PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/corpus")).join(target)
}

pub fn pack<'a>(inputs: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for input in inputs.into_iter().filter(|input| input.len() <= LONGEST) {
        bytes.extend((input.len() as u16).to_le_bytes());
        bytes.extend(input);
    }
    bytes
}

pub fn unpack(mut bytes: &[u8]) -> Vec<&[u8]> {
    let mut inputs = Vec::new();
    while let Some((len, rest)) = bytes.split_first_chunk() {
        let (input, rest) = rest.split_at(u16::from_le_bytes(*len).into());
        inputs.push(input);
        bytes = rest;
    }
    inputs
}
