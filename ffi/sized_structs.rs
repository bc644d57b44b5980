//! Size-prefixed structs that the caller allocates. A program compiled against another version may pass a shorter or a
//! longer struct than ours, and its `size` field says which.
//!
//! Fields that the program lacks read as 0. Fields that this library lacks must be 0, so that a request for a newer
//! feature fails instead of being silently ignored.

use std::marker::PhantomData;
use std::mem::MaybeUninit;
use std::ptr;

use bruit_core::error::Result;

use crate::convert::invalid;

/// # Safety
/// The type is `repr(C)`, begins with `size: u32`, and is valid where all its bytes are 0.
pub unsafe trait Filled {
    const NAME: &'static str;
    /// The struct's size in the version that introduced it, and so the permanent minimum.
    const LEAST: usize;
    /// What a `size` of 0 means.
    const DEFAULT_SIZE: usize = 0;
}

/// The `LEAST` of a struct whose first version ended with this field.
macro_rules! up_to {
    ($type:ty, $field:ident) => {{
        const fn size_of_field<T, F>(_: fn(&T) -> &F) -> usize {
            size_of::<F>()
        }
        std::mem::offset_of!($type, $field) + size_of_field(|it: &$type| &it.$field)
    }};
}
pub(crate) use up_to;

/// An array of such structs in the caller's memory. The first element's `size` is the stride.
pub struct FilledArray<'a, T> {
    name: &'static str,
    first: *mut T,
    count: usize,
    stride: usize,
    caller: PhantomData<&'a T>,
}

impl<'a, T: Filled> FilledArray<'a, T> {
    /// # Safety
    /// `first` is NULL or leads to `count` elements, which stay as they are for `'a`.
    pub unsafe fn new(name: &'static str, first: *const T, count: usize) -> Result<FilledArray<'a, T>> {
        if first.is_null() && count > 0 {
            return Err(invalid(format!("{name} is NULL: expected an array of length {count}, or a length of 0")));
        }
        // `get` refuses a first element whose size makes no sense.
        // SAFETY: not NULL, and the size is its first field.
        let stated = if count == 0 { 0 } else { stated_size::<T>(unsafe { first.cast::<u32>().read() }) };
        let stride = stated.max(T::LEAST);
        if stride % align_of::<T>() != 0 {
            let (name, least) = (T::NAME, T::LEAST);
            return Err(invalid(format!(
                "{name}.size is {stated}: expected sizeof({name}), which is at least {least}"
            )));
        }
        if count > isize::MAX as usize / stride {
            return Err(invalid(format!(
                "{name} has length {count}, which exceeds the address space: expected a smaller length"
            )));
        }
        Ok(FilledArray { name, first: first.cast_mut(), count, stride, caller: PhantomData })
    }

    pub fn len(&self) -> usize {
        self.count
    }

    /// The address of an element. Fields up to `LEAST` exist, later ones may not.
    pub fn place(&self, index: usize) -> *mut T {
        assert!(index < self.count);
        self.first.wrapping_byte_add(index * self.stride)
    }

    /// Validates the first element's `size`.
    pub fn check_size(&self) -> Result<()> {
        if self.count == 0 { Ok(()) } else { self.size(0).map(drop) }
    }

    /// An element's declared size.
    fn size(&self, index: usize) -> Result<usize> {
        // SAFETY: within the array, which `new` was promised.
        let size = stated_size::<T>(unsafe { self.place(index).cast::<u32>().read() });
        if size < T::LEAST {
            let (name, least) = (T::NAME, T::LEAST);
            return Err(invalid(format!("{name}.size is {size}: expected sizeof({name}), which is at least {least}")));
        }
        Ok(size)
    }

    /// Writes as much of `value` as fits into an element, and zeroes the fields that this library lacks. The
    /// element's `size` remains the stride, so the caller can reuse the array.
    ///
    /// # Safety
    /// The array is writable.
    pub unsafe fn put(&self, index: usize, value: T) {
        let (value, place, size) = (&raw const value, self.place(index), self.stride.min(size_of::<T>()));
        // SAFETY: the element has `stride` bytes, and the value has `size`. The first field is the size.
        unsafe {
            ptr::write_bytes(place.cast::<u8>(), 0, self.stride);
            ptr::copy_nonoverlapping(value.cast::<u8>(), place.cast(), size);
            place.cast::<u32>().write(self.stride as u32);
        }
    }

    /// Copies an element into this library's version of the struct.
    pub fn get(&self, index: usize) -> Result<T> {
        let (place, size) = (self.place(index).cast::<u8>(), self.size(index)?);
        if size != self.stride {
            let (name, stride) = (T::NAME, self.stride);
            let place = self.name;
            return Err(invalid(format!(
                "{name}.size is {size} in {place}[{index}]: expected {stride}, as in {place}[0]"
            )));
        }
        let ours = size_of::<T>();
        for at in ours..size {
            // SAFETY: the caller's element has `size` bytes.
            if unsafe { place.add(at).read() } != 0 {
                let name = T::NAME;
                return Err(invalid(format!(
                    "{name} has a nonzero byte at offset {at}, in a field of a later version: expected 0 with bruit {}",
                    env!("CARGO_PKG_VERSION")
                )));
            }
        }
        let mut copy = MaybeUninit::<T>::zeroed();
        // SAFETY: both have that many bytes, and the rest is 0, which the trait promises to be valid.
        unsafe {
            ptr::copy_nonoverlapping(place, copy.as_mut_ptr().cast::<u8>(), size.min(ours));
            Ok(copy.assume_init())
        }
    }
}

fn stated_size<T: Filled>(size: u32) -> usize {
    if size == 0 { T::DEFAULT_SIZE } else { size as usize }
}

/// Reads a single struct.
///
/// # Safety
/// `place` is NULL or leads to an element.
pub unsafe fn filled<T: Filled>(name: &'static str, place: *const T) -> Result<T> {
    if place.is_null() {
        return Err(invalid(format!("{name} is NULL: expected a {}", T::NAME)));
    }
    // SAFETY: as promised.
    unsafe { FilledArray::new(name, place, 1) }?.get(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The struct as this library has it.
    #[repr(C)]
    #[derive(Debug, Default, PartialEq)]
    struct Ours {
        size: u32,
        flags: u32,
        added: u64,
    }

    // SAFETY: integers only, the size first.
    unsafe impl Filled for Ours {
        const NAME: &'static str = "ours";
        const LEAST: usize = up_to!(Ours, flags);
    }

    fn read<const N: usize>(count: usize, words: [u64; N]) -> Vec<Result<Ours>> {
        // SAFETY: every test has words for `count` elements of the size that the first one names.
        let all = unsafe { FilledArray::<Ours>::new("all", words.as_ptr().cast(), count) }.unwrap();
        (0..all.len()).map(|n| all.get(n)).collect()
    }

    fn first(size: u32, flags: u32) -> u64 {
        let ([a, b, c, d], [e, f, g, h]) = (size.to_ne_bytes(), flags.to_ne_bytes());
        u64::from_ne_bytes([a, b, c, d, e, f, g, h])
    }

    #[test]
    fn fields_that_an_earlier_program_does_not_have_are_0() {
        let all = read(2, [first(8, 1), first(8, 2)]);
        assert_eq!(all, [1, 2].map(|flags| Ok(Ours { size: 8, flags, added: 0 })));
    }

    #[test]
    fn elements_of_a_later_program_are_further_apart() {
        let all = read(2, [first(24, 1), 5, 0, first(24, 2), 6, 0]);
        assert_eq!(all, [(1, 5), (2, 6)].map(|(flags, added)| Ok(Ours { size: 24, flags, added })));
    }

    #[test]
    fn a_value_in_a_field_that_is_not_known_is_refused() {
        let all = read(2, [first(24, 1), 5, 0, first(24, 2), 6, 1 << 60]);
        assert!(all[0].is_ok());
        let text = &all[1].as_ref().unwrap_err().text;
        assert!(text.contains("a field of a later version: expected 0"), "{text}");
    }

    #[test]
    fn what_is_written_has_the_size_that_the_caller_has() {
        for (stride, expected) in [(8, [first(8, 1), first(8, 2), 9]), (24, [first(24, 1), 5, 0])] {
            let mut words = [first(stride, 0), 9, 9, 9, 9, 9];
            // SAFETY: there are words for two elements, and nobody else has them.
            unsafe {
                let all = FilledArray::<Ours>::new("all", words.as_mut_ptr().cast(), 2).unwrap();
                (0..2).for_each(|n| all.put(n, Ours { size: 16, flags: n as u32 + 1, added: 5 }));
            }
            assert_eq!(words[..3], expected);
        }
    }

    #[test]
    fn an_element_of_another_size_is_refused() {
        for (size, why) in [(0, "which is at least 8"), (4, "which is at least 8"), (16, "expected 8, as in all[0]")] {
            let all = read(2, [first(8, 1), first(size, 2)]);
            let text = &all[1].as_ref().unwrap_err().text;
            assert!(all[0].is_ok() && text.contains(why), "{text}");
        }
    }
}
