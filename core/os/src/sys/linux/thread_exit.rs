//! Keeps glibc's `pthread_exit` from unwinding through this library.
//!
//! glibc exits a thread by a forced unwind, which is undefined behaviour in Rust frames. Before each frame, it runs
//! those handlers of `_pthread_cleanup_push` whose buffers do not lie in the remaining stack. A buffer on the heap
//! therefore has its handler run before any frame is touched.

use std::cell::OnceCell;
use std::ffi::{c_int, c_void};
use std::{mem, ptr};

/// `struct _pthread_cleanup_buffer`: the handler, its argument, a cancel type and the previous buffer.
type Buffer = [usize; 4];
type Push = unsafe extern "C" fn(*mut Buffer, extern "C" fn(*mut c_void), *mut c_void);
type Pop = unsafe extern "C" fn(*mut Buffer, c_int);

/// If the calling thread ever exits from inside this library while `condition` holds, it sleeps forever instead.
/// Only a thread's first call has an effect.
#[inline]
pub fn park_if(condition: fn() -> bool) {
    thread_local!(static HANDLER: OnceCell<Option<Handler>> = const { OnceCell::new() });
    let _ = HANDLER.try_with(|handler| _ = handler.get_or_init(|| Handler::push(condition)));
}

struct Handler {
    buffer: *mut Buffer,
    pop: Pop,
}

impl Handler {
    fn push(condition: fn() -> bool) -> Option<Handler> {
        // SAFETY: the Linux Standard Base specifies both signatures. The buffer lives until it is popped.
        unsafe {
            // Looked up at run time, because glibc 2.34 moved them to another library and symbol version.
            let [push, pop] = [c"_pthread_cleanup_push", c"_pthread_cleanup_pop"]
                .map(|name| libc::dlsym(libc::RTLD_DEFAULT, name.as_ptr()));
            let push = mem::transmute::<*mut c_void, Option<Push>>(push)?;
            let pop = mem::transmute::<*mut c_void, Option<Pop>>(pop)?;
            let buffer = Box::into_raw(Box::default());
            push(buffer, on_exit, condition as *mut c_void);
            Some(Handler { buffer, pop })
        }
    }
}

impl Drop for Handler {
    fn drop(&mut self) {
        // SAFETY: the buffer is the box from `push`. The thread is ending, so the list is left empty: any previous
        // buffer is gone.
        unsafe {
            self.buffer.write(Buffer::default());
            (self.pop)(self.buffer, 0);
            drop(Box::from_raw(self.buffer));
        }
    }
}

extern "C" fn on_exit(condition: *mut c_void) {
    // SAFETY: this is the argument that `Handler::push` registered.
    let condition = unsafe { mem::transmute::<*mut c_void, fn() -> bool>(condition) };
    if condition() && library_is_on_stack() {
        loop {
            // SAFETY: no arguments.
            unsafe { libc::pause() };
        }
    }
}

/// Whether the stack has frames of this library besides the handler's own.
fn library_is_on_stack() -> bool {
    let mut frames = [ptr::null_mut(); 256];
    // SAFETY: the array has that many elements.
    let count = unsafe { libc::backtrace(frames.as_mut_ptr(), frames.len() as c_int) };
    let this = library_of(on_exit as *const c_void);
    let is_ours = frames[..count as usize].iter().map(|&frame| library_of(frame) == this);
    is_ours.skip_while(|&ours| ours).any(|ours| ours)
}

fn library_of(address: *const c_void) -> *mut c_void {
    // SAFETY: the structure holds only pointers, and the address is not dereferenced.
    unsafe {
        let mut info: libc::Dl_info = mem::zeroed();
        libc::dladdr(address, &mut info);
        info.dli_fbase
    }
}
