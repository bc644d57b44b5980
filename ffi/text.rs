//! Collaborative text: the functions for `BRUIT_DATA_TEXT`.

use std::ffi::{c_char, c_int, c_void};

use bruit_core::error::{Code, Error, Result};
use bruit_core::runtime::{Anchor, Blob, Change, Edit, Position, SharedText};

use crate::callback::{User, bruit_free_fn};
use crate::convert::{Out, bytes_or_text, function, invalid};
use crate::data::{bruit_data, with_gossiped};
use crate::entry::{BRUIT_ENTRY_GAP, BRUIT_ENTRY_PUT, BRUIT_ENTRY_READY, Entry, Parts, bruit_entry};
use crate::error::{Running, guard};

/// A stable position in a text, which follows edits. It is plain data: you can copy it, store it or send it to other
/// members.
#[repr(C)]
pub struct bruit_anchor {
    pub writer: u64,
    pub number: u32,
    pub offset: u32,
}

/// An edit, which replaces one range of a text.
#[repr(C)]
pub struct bruit_edit {
    /// The number of bytes of this struct that the library filled in.
    pub size: u32,
    /// BRUIT_ENTRY_PUT for an edit, BRUIT_ENTRY_READY or BRUIT_ENTRY_GAP.
    pub kind: u32,
    /// The offset of the edit, in characters.
    pub at: usize,
    /// The number of characters deleted at `at`.
    pub deleted: usize,
    /// The inserted UTF-8, followed by a NUL that `len` excludes. Never NULL.
    pub inserted: *const c_char,
    /// The length of `inserted` in bytes.
    pub len: usize,
    /// The cursor from which a later bruit_text_on_edit() resumes. 0 is the beginning.
    pub position: u64,
}

/// Receives an edit, which is valid only during the call. The rules of bruit_event_fn apply.
pub type bruit_edit_fn = Option<unsafe extern "C" fn(edit: *const bruit_edit, user: *mut c_void)>;

/// Inserts text. Concurrent insertions at the same offset end up one after the other and do not interleave. Use
/// bruit_data_wait() to wait for replication. On error, nothing changes.
///
///     bruit_data *notes;
///     const bruit_entry *text;
///     bruit_data_open(node, BRUIT_DATA_TEXT, "notes", NULL, &notes);
///     bruit_text_insert(notes, 0, "hello", BRUIT_TEXT);
///     if (bruit_text_read(notes, 0, SIZE_MAX, &text) == BRUIT_OK) {
///         puts(text->value);
///         bruit_entry_unref(text);
///     }
///
/// \param at the offset, in characters (code points).
/// \param text UTF-8. With an explicit `len`, it may contain NULs.
/// \param len the length of `text` in bytes, or BRUIT_TEXT.
/// \return BRUIT_OK, or:
///         - BRUIT_E_INVALID: `at` is past the end, or `text` is not UTF-8.
///         - BRUIT_E_LIMIT: the collection has reached the option "collection_bytes".
///         - BRUIT_E_UNSUPPORTED: the collection is not a text.
///         - BRUIT_E_STATE: the node is not running.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_text_insert(data: *mut bruit_data, at: usize, text: *const c_void, len: usize) -> c_int {
    guard(|| {
        let shared = text_of(data)?;
        // SAFETY: NULL, or that many bytes, or a string, as the caller promises.
        let text = utf8(unsafe { bytes_or_text("text", text, len) }?)?;
        shared.insert(at, text).map(|_| 0)
    })
}

/// Deletes `count` characters at offset `at`. The range must exist. Characters that other members insert into it
/// concurrently survive. On error, nothing changes.
///
/// \return as for bruit_text_insert().
#[unsafe(no_mangle)]
pub extern "C" fn bruit_text_delete(data: *mut bruit_data, at: usize, count: usize) -> c_int {
    guard(|| text_of(data)?.delete(at..at.saturating_add(count)).map(|_| 0))
}

/// Gets the length of the local replica.
///
/// \param count receives the length in characters.
/// \return BRUIT_OK, or BRUIT_E_UNSUPPORTED if the collection is not a text.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_text_len(data: *const bruit_data, count: *mut usize) -> c_int {
    guard(|| {
        // SAFETY: NULL or valid, as the caller promises.
        let count = unsafe { Out::new("count", count) }?;
        count.put(text_of(data)?.len()?);
        Ok(0)
    })
}

/// Reads up to `count` characters at offset `at` from the local replica.
///
/// \param count SIZE_MAX reads to the end.
/// \param out receives an entry with no key, whose `value` is the text and whose `len` is in bytes. Release it with
///         bruit_entry_unref().
/// \return BRUIT_OK, even if the range is empty, or BRUIT_E_UNSUPPORTED if the collection is not a text.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_text_read(
    data: *const bruit_data,
    at: usize,
    count: usize,
    out: *mut *const bruit_entry,
) -> c_int {
    guard(|| {
        // SAFETY: NULL or valid, as the caller promises.
        let out = unsafe { Out::new("out", out) }?;
        let text = Blob::new(text_of(data)?.read(at..at.saturating_add(count))?.as_bytes());
        let parts = Parts {
            kind: BRUIT_ENTRY_PUT,
            flags: 0,
            status: 0,
            key: b"",
            value: Some(&text),
            member: "",
            number: 0,
            version: 0,
            position: 0,
            writer: 0,
            created_ms: 0,
        };
        out.put(Entry::new(&parts).give());
        Ok(0)
    })
}

/// Creates an anchor at offset `at`, for example for a cursor. It sticks to the preceding character.
/// bruit_text_position() resolves it after later edits.
///
/// \param anchor receives the anchor.
/// \return BRUIT_OK, or:
///         - BRUIT_E_INVALID: `at` is past the end.
///         - BRUIT_E_UNSUPPORTED: the collection is not a text.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_text_anchor(data: *const bruit_data, at: usize, anchor: *mut bruit_anchor) -> c_int {
    guard(|| {
        // SAFETY: NULL or valid, as the caller promises.
        let out = unsafe { Out::new("anchor", anchor) }?;
        let (writer, number, offset) = text_of(data)?.anchor(at)?.numbers();
        out.put(bruit_anchor { writer, number, offset });
        Ok(0)
    })
}

/// Resolves an anchor to its current offset.
///
/// \param anchor from bruit_text_anchor(), on any member.
/// \param at receives the offset in characters.
/// \return BRUIT_OK, or:
///         - BRUIT_E_NOT_FOUND: the anchored text has not reached this replica yet.
///         - BRUIT_E_UNSUPPORTED: the collection is not a text.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_text_position(
    data: *const bruit_data,
    anchor: *const bruit_anchor,
    at: *mut usize,
) -> c_int {
    guard(|| {
        // SAFETY: NULL or valid, as the caller promises.
        let (anchor, at) = unsafe { (anchor.as_ref(), Out::new("at", at)?) };
        let anchor = anchor_of(anchor)?;
        let found = text_of(data)?.position(anchor)?;
        at.put(found.ok_or_else(|| Error::new(Code::NotFound, "the anchored text has not reached this replica yet"))?);
        Ok(0)
    })
}

/// Inserts text at an anchor, so that a remote edit cannot move the target.
///
/// \param anchor the target. On success, it moves to the end of the insertion, like a cursor.
/// \param text, len as for bruit_text_insert().
/// \return as for bruit_text_insert() and bruit_text_position().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_text_insert_at(
    data: *mut bruit_data,
    anchor: *mut bruit_anchor,
    text: *const c_void,
    len: usize,
) -> c_int {
    guard(|| {
        let shared = text_of(data)?;
        // SAFETY: NULL or valid, and NULL, or that many bytes, or a string, as the caller promises.
        let (cursor, text) = unsafe { (anchor.as_mut(), utf8(bytes_or_text("text", text, len)?)?) };
        let (writer, number, offset) = shared.insert_at(anchor_of(cursor.as_deref())?, text)?.1.numbers();
        cursor.into_iter().for_each(|cursor| *cursor = bruit_anchor { writer, number, offset });
        Ok(0)
    })
}

/// Deletes the `count` characters before an anchor, like the backspace key. If the anchored character is already
/// deleted, nothing changes.
///
/// \return as for bruit_text_insert_at(), or BRUIT_E_CHANGED if that character is deleted and `count` exceeds 1.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_text_delete_at(
    data: *mut bruit_data,
    anchor: *const bruit_anchor,
    count: usize,
) -> c_int {
    // SAFETY: NULL or valid, as the caller promises.
    guard(|| text_of(data)?.delete_at(anchor_of(unsafe { anchor.as_ref() })?, count).map(|_| 0))
}

/// Watches a text. It reports the current contents as one insertion, then BRUIT_ENTRY_READY once it has what other
/// members had. It reports every later edit, including this node's own, once and in order, so applying them to your
/// own buffer reproduces the text.
///
/// To resume, pass an edit's `position` as `from`. A position is valid for the last 4,096 edits, while the text
/// stays open on this node. If it has expired, or the callback falls further behind than that, you get
/// BRUIT_ENTRY_GAP: discard your buffer, and the whole text follows as one insertion.
///
/// \param from a position to resume from, or 0 to start with the current contents.
/// \param callback required.
/// \param user, free_fn, subscription as for bruit_node_on_event().
/// \return BRUIT_OK, or:
///         - BRUIT_E_UNSUPPORTED: the collection is not a text.
///         - BRUIT_E_STATE: the node is not running.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn bruit_text_on_edit(
    data: *mut bruit_data,
    from: u64,
    callback: bruit_edit_fn,
    user: *mut c_void,
    free_fn: bruit_free_fn,
    subscription: *mut u64,
) -> c_int {
    guard(|| {
        let text = text_of(data)?;
        // SAFETY: NULL or valid, as the caller promises.
        let subscription = unsafe { Out::optional(subscription) };
        let callback = function(callback)?;
        let id = User::offer(user, free_fn, |user| {
            let report = move |change: Change, position: Position| {
                let (kind, edit) = match change {
                    Change::Edit(edit) => (BRUIT_ENTRY_PUT, edit),
                    Change::Ready => (BRUIT_ENTRY_READY, Edit::default()),
                    _ => (BRUIT_ENTRY_GAP, Edit::default()),
                };
                let (len, inserted) = (edit.inserted.len(), edit.inserted + "\0");
                let shown = bruit_edit {
                    size: size_of::<bruit_edit>() as u32,
                    kind,
                    at: edit.at,
                    deleted: edit.deleted,
                    inserted: inserted.as_ptr().cast(),
                    len,
                    position: position.into(),
                };
                let _theirs = Running::a_callback();
                // SAFETY: the caller vouches for the callback and its data, which lives as long as `user`.
                unsafe { callback(&raw const shown, user.data()) };
            };
            text.on_edit((from > 0).then_some(Position::from(from)), Box::new(report))
        })?;
        subscription.put(id);
        Ok(0)
    })
}

fn text_of(data: *const bruit_data) -> Result<SharedText> {
    with_gossiped(data, "characters", |collection| SharedText::try_from(collection.clone()))
}

fn anchor_of(anchor: Option<&bruit_anchor>) -> Result<Anchor> {
    let &bruit_anchor { writer, number, offset } =
        anchor.ok_or_else(|| invalid("anchor is NULL: expected an anchor from bruit_text_anchor()"))?;
    Ok(Anchor::from_numbers((writer, number, offset)))
}

fn utf8(bytes: &[u8]) -> Result<&str> {
    str::from_utf8(bytes).map_err(|e| {
        let valid = e.valid_up_to();
        invalid(format!("text is not UTF-8: expected a valid byte sequence at offset {valid}; nothing changed"))
    })
}
