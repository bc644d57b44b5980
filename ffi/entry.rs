//! The C representation of collection entries. Each entry is one reference-counted allocation, whether it comes from a
//! read, a listing or a watch.

use std::alloc::{self, Layout};
use std::ffi::{c_char, c_void};
use std::mem;
use std::ptr::{self, NonNull};
use std::sync::atomic::{AtomicUsize, Ordering};

use bruit_core::error::{Code, Error, Result};
use bruit_core::runtime::{Blob, Change, EntryView};

use crate::convert::invalid;
use crate::error::{guard, guard_or, guard_ptr};

/// bruit_entry.kind: the key has this value.
pub const BRUIT_ENTRY_PUT: u32 = 1;
/// bruit_data_on_entry(): the key was deleted or has expired.
pub const BRUIT_ENTRY_GONE: u32 = 2;
/// bruit_data_on_entry(): the initial contents, including what other members had, have been reported, and changes
/// follow. It has no key.
pub const BRUIT_ENTRY_READY: u32 = 3;
/// bruit_data_on_entry(): the changes since position `from` are no longer known. Discard your state; the full
/// contents follow. In an event log: `number` events are missing here, or an unknown number if it is 0. It has no
/// key.
pub const BRUIT_ENTRY_GAP: u32 = 4;
/// bruit_data_watch_since(): the watch has ended with the error in `status`, which `value` describes. It has no key.
pub const BRUIT_ENTRY_FAILED: u32 = 5;
/// BRUIT_DATA_AGREED, with "edition" 2: no majority of the voters has answered for a lease, so the watch may be behind.
/// It continues, and reports BRUIT_ENTRY_READY when contact has returned. It has no key.
pub const BRUIT_ENTRY_STALE: u32 = 6;

/// bruit_entry.flags: this node wrote the value. With BRUIT_IS_HELD: this handle holds the lock.
pub const BRUIT_IS_OWN: u32 = 1;
/// BRUIT_DATA_AGREED: `member` holds the key's lock (bruit_data_claim()), and `number` is its fencing token.
pub const BRUIT_IS_HELD: u32 = 2;
/// BRUIT_DATA_AGREED: the value predates the loss of a majority of the voters, so later writes may have been lost.
pub const BRUIT_IS_OLD: u32 = 4;
/// bruit_data_watch_since(): this is the last change that the watch reports of its transaction.
pub const BRUIT_IS_LAST: u32 = 8;
/// bruit_data_readers(): this is a consumer group.
pub const BRUIT_IS_GROUP: u32 = 16;

/// An entry of a collection or an event of a log. It is immutable and may outlive its collection and node.
#[repr(C)]
pub struct bruit_entry {
    /// The number of bytes of this struct that the library filled in.
    pub size: u32,
    /// One of BRUIT_ENTRY_*.
    pub kind: u32,
    /// BRUIT_IS_* flags.
    pub flags: u32,
    /// BRUIT_OK, except for BRUIT_ENTRY_FAILED.
    pub status: i32,
    /// The key, set element or event topic, followed by a NUL that `key_len` excludes. Never NULL.
    pub key: *const c_void,
    /// The value, event payload or "", followed by a NUL that `len` excludes. Never NULL.
    pub value: *const c_void,
    /// The length of `key` in bytes.
    pub key_len: usize,
    /// The length of `value` in bytes.
    pub len: usize,
    /// The value's writer, one of a counter's contributors, or "" if unknown. With BRUIT_IS_HELD, the holder.
    pub member: *const c_char,
    /// A counter's total. With BRUIT_IS_HELD, the fencing token. For BRUIT_ENTRY_GAP, the number of missing events.
    pub number: i64,
    /// The value's version, which is the same on every member and higher for later writes. In a log, the event's
    /// sequence number within its `writer`.
    pub version: u64,
    /// In a callback, the cursor from which a later bruit_data_on_entry() resumes. 0 is the beginning.
    pub position: u64,
    /// In a log, the random ID of the replica that wrote the event; otherwise 0. With `version` it forms the event's
    /// ID, which is the same on every member and never reused.
    pub writer: u64,
    /// In a log, when the event was written, in Unix milliseconds on the writer's clock; otherwise 0.
    pub created_ms: u64,
}

/// An immutable snapshot of a collection's entries. It is thread-safe and may outlive its node.
pub struct bruit_entries {
    entries: Box<[Entry]>,
}

/// Retains an entry, without copying it, until bruit_entry_unref().
///
/// \return `entry`, which may be NULL.
#[must_use]
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_entry_ref(entry: *const bruit_entry) -> *const bruit_entry {
    if let Some(place) = NonNull::new(entry.cast_mut()) {
        // One of ours and valid, as the caller promises, who goes on holding the old reference.
        let old = mem::ManuallyDrop::new(Entry(place.cast()));
        Entry::clone(&old).give();
    }
    entry
}

/// Releases an entry from bruit_data_get(), bruit_text_read(), a cache or bruit_entry_ref(). NULL is a no-op.
/// Releasing more references than you hold is undefined behavior.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_entry_unref(entry: *const bruit_entry) {
    if let Some(place) = NonNull::new(entry.cast_mut()) {
        // One of ours, of which the caller gives up a reference.
        drop(Entry(place.cast()));
    }
}

/// Returns the number of entries in a snapshot; 0 for NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_entries_len(entries: *const bruit_entries) -> usize {
    // SAFETY: NULL or a snapshot, as the caller promises.
    guard_or(0, || Ok(unsafe { snapshot(entries) }?.len()))
}

/// Returns the entry at `index`, or NULL if `index` is out of range. The entry is borrowed from the snapshot; retain
/// it with bruit_entry_ref().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_entries_at(entries: *const bruit_entries, index: usize) -> *const bruit_entry {
    guard_ptr(|| {
        // SAFETY: NULL or a snapshot, as the caller promises.
        let entries = unsafe { snapshot(entries) }?;
        entries.get(index).map(Entry::as_ptr).ok_or_else(|| {
            let text = format!("index is {index}: expected one below {}, the number of entries", entries.len());
            Error::new(Code::NotFound, text)
        })
    })
}

/// Frees a snapshot and those of its entries that you have not retained. NULL is a no-op. A double free is undefined
/// behavior.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_entries_free(entries: *mut bruit_entries) {
    guard(|| {
        if !entries.is_null() {
            // SAFETY: made by `bruit_entries::give`, and freed once, as the caller promises.
            drop(unsafe { Box::from_raw(entries) });
        }
        Ok(0)
    });
}

unsafe fn snapshot<'a>(entries: *const bruit_entries) -> Result<&'a [Entry]> {
    // SAFETY: NULL or a snapshot that is not freed meanwhile, as the caller promises.
    let entries = unsafe { entries.as_ref() };
    entries
        .map(|all| &*all.entries)
        .ok_or_else(|| invalid("entries is NULL: expected a snapshot from bruit_data_list()"))
}

impl bruit_entries {
    pub fn give(entries: Vec<Entry>) -> *mut bruit_entries {
        Box::into_raw(Box::new(bruit_entries { entries: entries.into() }))
    }
}

/// A reference to an entry.
pub struct Entry(NonNull<Held>);

/// Values up to this size are copied, which costs about as much as sharing them. The shortest must be copied,
/// because they are stored inline in their `Blob` and move with it.
const COPIED_MAX: usize = 256;

/// The header of an entry's allocation. The key, a short value and the member's name follow it, each NUL-terminated.
#[repr(C)]
struct Held {
    /// Must be first, so that a pointer to it is a pointer to the whole struct.
    shown: bruit_entry,
    refs: AtomicUsize,
    /// Keeps a long value, which `shown.value` points to. A short one is copied and follows the key.
    _value: Option<Blob>,
    /// With the texts.
    layout: Layout,
}

// SAFETY: an entry never changes after it was made, and owns what its pointers point to.
unsafe impl Send for Entry {}
// SAFETY: as above.
unsafe impl Sync for Entry {}

/// What an entry is made of.
#[derive(Default)]
pub struct Parts<'a> {
    pub kind: u32,
    pub flags: u32,
    pub status: i32,
    pub key: &'a [u8],
    pub value: Option<&'a Blob>,
    pub member: &'a str,
    pub number: i64,
    pub version: u64,
    pub position: u64,
    pub writer: u64,
    pub created_ms: u64,
}

impl Entry {
    /// A key and its value.
    pub fn put(view: &EntryView<'_>) -> Entry {
        Entry::with_value(view, 0)
    }

    /// What a watch reports, and the position after it.
    pub fn change(change: &Change, position: u64) -> Entry {
        match change {
            Change::Put(entry) => Entry::with_value(&entry.view(), position),
            Change::Gone(key) => Entry::bare(BRUIT_ENTRY_GONE, key, position),
            Change::Ready => Entry::bare(BRUIT_ENTRY_READY, &[], position),
            // The core has no other variants. Treat a future one as a gap.
            _ => Entry::bare(BRUIT_ENTRY_GAP, &[], position),
        }
    }

    fn with_value(view: &EntryView<'_>, position: u64) -> Entry {
        Entry::new(&Parts {
            kind: BRUIT_ENTRY_PUT,
            flags: if view.is_own { BRUIT_IS_OWN } else { 0 },
            key: view.key,
            value: view.value,
            member: view.member.map_or("", |name| name),
            number: view.number,
            version: view.version,
            position,
            ..Parts::default()
        })
    }

    /// Without a value.
    pub fn bare(kind: u32, key: &[u8], position: u64) -> Entry {
        Entry::new(&Parts { kind, key, position, ..Parts::default() })
    }

    pub fn new(shown: &Parts<'_>) -> Entry {
        let &Parts { kind, flags, status, key, value, member, number, version, position, writer, created_ms } = shown;
        let (copied, shared): (&[u8], _) = match value {
            Some(value) if value.len() > COPIED_MAX => (&[], Some(value)),
            Some(value) => (value, None),
            None => (&[], None),
        };
        let size = size_of::<Held>() + key.len() + copied.len() + member.len() + 3;
        let layout = Layout::from_size_align(size, align_of::<Held>()).expect("a key has 4 KiB at most");
        // SAFETY: the size is not 0.
        let place = unsafe { alloc::alloc(layout) };
        let Some(held) = NonNull::new(place.cast::<Held>()) else { alloc::handle_alloc_error(layout) };
        // SAFETY: the memory is ours and has room for all of it, as counted above.
        unsafe {
            let texts = held.add(1).cast::<u8>().as_ptr();
            let (key_at, value_at) = (texts, texts.add(key.len() + 1));
            let member_at = value_at.add(copied.len() + 1);
            let copied = copy(copied, value_at);
            let shown = bruit_entry {
                size: size_of::<bruit_entry>() as u32,
                kind,
                flags,
                status,
                key: copy(key, key_at).cast(),
                value: shared.map_or(copied, |value| value.as_ptr()).cast(),
                key_len: key.len(),
                len: value.map_or(0, |value| value.len()),
                member: copy(member.as_bytes(), member_at).cast(),
                number,
                version,
                position,
                writer,
                created_ms,
            };
            held.write(Held { shown, refs: AtomicUsize::new(1), _value: shared.cloned(), layout });
        }
        Entry(held)
    }

    pub fn as_ptr(&self) -> *const bruit_entry {
        self.0.as_ptr().cast()
    }

    /// Transfers this reference to the application.
    pub fn give(self) -> *const bruit_entry {
        mem::ManuallyDrop::new(self).as_ptr()
    }
}

impl Clone for Entry {
    fn clone(&self) -> Entry {
        // SAFETY: this reference keeps it.
        unsafe { self.0.as_ref() }.refs.fetch_add(1, Ordering::Relaxed);
        Entry(self.0)
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        // SAFETY: this reference keeps it until here.
        let Held { refs, layout, .. } = unsafe { self.0.as_ref() };
        // Nobody else can add a reference to the only one.
        if refs.load(Ordering::Acquire) == 1 || refs.fetch_sub(1, Ordering::AcqRel) == 1 {
            let layout = *layout;
            // SAFETY: made with this layout, and nobody has a reference any more.
            unsafe {
                ptr::drop_in_place(self.0.as_ptr());
                alloc::dealloc(self.0.as_ptr().cast(), layout);
            }
        }
    }
}

/// Copies a text with a NUL after it.
///
/// # Safety
/// There is room for it at `to`.
unsafe fn copy(text: &[u8], to: *mut u8) -> *const u8 {
    // SAFETY: as promised.
    unsafe {
        to.copy_from_nonoverlapping(text.as_ptr(), text.len());
        to.add(text.len()).write(0);
    }
    to
}
