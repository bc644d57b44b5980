//! Entries of collections in the form that C reads. Each one is a single piece of memory that counts its references,
//! whether it was read, listed or watched.

use std::alloc::{self, Layout};
use std::ffi::{c_char, c_void};
use std::mem;
use std::ptr::{self, NonNull};
use std::sync::atomic::{AtomicUsize, Ordering};

use bruit_core::error::{Code, Error, Result};
use bruit_core::runtime::{Blob, Change, EntryView};

use crate::convert::invalid;
use crate::error::{guard, guard_or, guard_ptr};

/// bruit_entry.kind: the key has this value now.
pub const BRUIT_ENTRY_PUT: u32 = 1;
/// bruit_data_on_entry(): the key was deleted, or its value has expired.
pub const BRUIT_ENTRY_GONE: u32 = 2;
/// bruit_data_on_entry(): all that was there has been reported, with what the other members had. From now on changes
/// are reported. There is no key.
pub const BRUIT_ENTRY_READY: u32 = 3;
/// bruit_data_on_entry(): it is not known any more what has changed since the position `from`. Forget what earlier
/// calls reported: all that is there follows. There is no key. With BRUIT_DATA_LOG: events are missing at this place.
/// `number` says how many; 0: this is unknown.
pub const BRUIT_ENTRY_GAP: u32 = 4;

/// A bit of bruit_entry.flags: this node wrote the value. With BRUIT_IS_HELD: this handle holds the key.
pub const BRUIT_IS_OWN: u32 = 1;
/// BRUIT_DATA_AGREED: `member` holds the key, by bruit_data_claim(). `number` is its fence.
pub const BRUIT_IS_HELD: u32 = 2;
/// BRUIT_DATA_AGREED: the value was written before a majority of the voters was lost. Later writes may have been lost
/// with them.
pub const BRUIT_IS_OLD: u32 = 4;

/// One key of a collection, or one event of a log. It never changes, and may outlive the collection and the node.
#[repr(C)]
pub struct bruit_entry {
    /** How much of this struct the library filled. */
    pub size: u32,
    /** BRUIT_ENTRY_*. */
    pub kind: u32,
    /** Bits BRUIT_IS_*. */
    pub flags: u32,
    /** Always BRUIT_OK. */
    pub status: i32,
    /** The key, the element of a set, or the topic of an event. A NUL follows it, which `key_len` does not count. Never NULL. */
    pub key: *const c_void,
    /** The value, the data of an event, or "". A NUL follows it, which `len` does not count. Never NULL. */
    pub value: *const c_void,
    /** Bytes of `key`. */
    pub key_len: usize,
    /** Bytes of `value`. */
    pub len: usize,
    /** The member that wrote the value, or one that added to the counter; "" if unknown. BRUIT_IS_HELD: the holder. */
    pub member: *const c_char,
    /** BRUIT_DATA_COUNTER: the sum of all that members have added. With BRUIT_IS_HELD: the fence of the holder. BRUIT_ENTRY_GAP: how many events are missing. */
    pub number: i64,
    /** The version of the value, the same at all members. A later write has a higher one. BRUIT_DATA_LOG: the event's number among those of its `writer`. */
    pub version: u64,
    /** In a callback: from here a later bruit_data_on_entry() goes on. 0 stands for the beginning. */
    pub position: u64,
    /** BRUIT_DATA_LOG: a random number of the member's copy that wrote the event. With `version` it names the event: the same at all members, and never used twice. Otherwise 0. */
    pub writer: u64,
    /** BRUIT_DATA_LOG: when the event was written, in milliseconds since 1970, by the clock of its member. Otherwise 0. */
    pub created_ms: u64,
}

/// The entries of a collection at one moment. A snapshot never changes. Several threads may use it at once, and it may
/// outlive its node.
pub struct bruit_entries {
    entries: Box<[Entry]>,
}

/// Keeps an entry until bruit_entry_unref(), without a copy.
///
/// \return the same entry; NULL for NULL.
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

/// Releases an entry that bruit_data_get() or bruit_entry_ref() returned. NULL is allowed. Releasing an entry too often
/// is undefined.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_entry_unref(entry: *const bruit_entry) {
    if let Some(place) = NonNull::new(entry.cast_mut()) {
        // One of ours, of which the caller gives up a reference.
        drop(Entry(place.cast()));
    }
}

/// How many entries a snapshot has; 0 for NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_entries_len(entries: *const bruit_entries) -> usize {
    // SAFETY: NULL or a snapshot, as the caller promises.
    guard_or(0, || Ok(unsafe { snapshot(entries) }?.len()))
}

/// The entry at `index`. It belongs to the snapshot: bruit_entry_ref() keeps it for longer.
///
/// \return the entry; NULL if `index` is not less than bruit_entries_len().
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

/// Frees a snapshot, and the entries that bruit_entry_ref() does not keep. NULL is allowed. Freeing a snapshot twice is
/// undefined.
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
    entries.map(|all| &*all.entries).ok_or_else(|| invalid("entries is NULL: expected what bruit_data_list() gave"))
}

impl bruit_entries {
    pub fn give(entries: Vec<Entry>) -> *mut bruit_entries {
        Box::into_raw(Box::new(bruit_entries { entries: entries.into() }))
    }
}

/// A reference to an entry.
pub struct Entry(NonNull<Held>);

/// Values up to this size are copied. Sharing one takes as long as copying about that many bytes. The shortest ones must be
/// copied, because they lie in their `Blob` and move with it.
const COPIED_MAX: usize = 256;

/// What is at the address of an entry. The texts follow it, each with a NUL: the key, a short value, and the member's
/// name.
#[repr(C)]
struct Held {
    /// First, so that its address is that of the whole.
    shown: bruit_entry,
    refs: AtomicUsize,
    /// Keeps a long value, which `shown.value` points to. A short one is copied and follows the key.
    _value: Option<Blob>,
    /// With the texts.
    layout: Layout,
}

// SAFETY: an entry never changes after it was made, and owns what its pointers lead to.
unsafe impl Send for Entry {}
// SAFETY: as above.
unsafe impl Sync for Entry {}

/// What an entry is made of.
#[derive(Default)]
pub struct Parts<'a> {
    pub kind: u32,
    pub flags: u32,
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
            // Core has no other, and a later one would mean that something was missed.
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
        let &Parts { kind, flags, key, value, member, number, version, position, writer, created_ms } = shown;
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
                status: 0,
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

    /// Gives this reference to the application.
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
