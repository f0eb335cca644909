//! Replaces three functions of the C library in this program.

use std::ffi::{c_int, c_uint};

/// The standard library seeds its hash maps here, and through them tokio its choices. So do openraft's timeouts.
///
/// # Safety
/// `buffer` MUST be valid for writing `length` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, _flags: c_uint) -> isize {
    // A caller asks for no bytes, with any pointer, to find out whether the function exists.
    if length > 0 {
        // SAFETY: the caller provides the bytes. They may be uninitialized, so they are written before a slice is made of them.
        let bytes = unsafe {
            buffer.write_bytes(0, length);
            std::slice::from_raw_parts_mut(buffer, length)
        };
        caxton_simulation::chance::fill(bytes);
    }
    length.cast_signed()
}

/// The real files of a run need not outlive it, and their flushes would take most of its time.
#[unsafe(no_mangle)]
const extern "C" fn fsync(_file: c_int) -> c_int {
    0
}

#[unsafe(no_mangle)]
const extern "C" fn fdatasync(_file: c_int) -> c_int {
    0
}
