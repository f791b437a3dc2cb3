//! libFuzzer as a library (<https://llvm.org/docs/LibFuzzer.html#using-libfuzzer-as-a-library>).

use std::path::Path;

#[cfg(not(fuzzing))]
pub(crate) fn run(_: &Path, _: &[Vec<u8>], _: &mut dyn FnMut(&[u8])) {
    panic!("SHOAL_FUZZ_DIR is set, but this build has no libFuzzer: run tests/scripts/fuzz.sh");
}

/// Runs libFuzzer with the flags in `SHOAL_FUZZ_FLAGS`. It keeps its inputs in `directory`, and ends the process.
#[cfg(fuzzing)]
#[allow(unsafe_code, reason = "libFuzzer has only an interface in C")]
pub(crate) fn run(directory: &Path, seeds: &[Vec<u8>], mut body: &mut dyn FnMut(&[u8])) {
    use std::{
        cell::Cell,
        env,
        ffi::{CString, c_char, c_int, c_void},
        fs, ptr, slice,
    };

    type Callback = unsafe extern "C" fn(*const u8, usize) -> c_int;
    unsafe extern "C" {
        fn LLVMFuzzerRunDriver(argc: *mut c_int, argv: *mut *mut *mut c_char, callback: Callback) -> c_int;
    }
    thread_local!(static BODY: Cell<*mut c_void> = const { Cell::new(ptr::null_mut()) });

    // A panic cannot leave this function. The process aborts, and libFuzzer saves the input.
    unsafe extern "C" fn one(bytes: *const u8, length: usize) -> c_int {
        // SAFETY: libFuzzer calls this on the thread of `run`, which holds the body, with a buffer of this length.
        unsafe { (*BODY.get().cast::<&mut dyn FnMut(&[u8])>())(slice::from_raw_parts(bytes, length)) };
        0
    }

    let corpus = directory.join("corpus");
    fs::create_dir_all(&corpus).expect("the directory is writable");
    for (index, seed) in seeds.iter().enumerate() {
        fs::write(corpus.join(format!("seed-{index}")), seed).expect("the directory is writable");
    }
    let flags = env::var("SHOAL_FUZZ_FLAGS").unwrap_or_default();
    let paths = [format!("-artifact_prefix={}/", directory.display()), corpus.display().to_string()];
    let words = ["fuzz"].into_iter().chain(flags.split_whitespace()).chain(paths.iter().map(String::as_str));
    let mut argv: Vec<_> = words.map(|word| CString::new(word).expect("a flag has no NUL").into_raw()).collect();
    let mut argc = argv.len() as c_int;
    argv.push(ptr::null_mut());
    BODY.set((&raw mut body).cast());
    // SAFETY: `argv` has `argc` strings and a null pointer, and outlives the call.
    let status = unsafe { LLVMFuzzerRunDriver(&mut argc, &mut argv.as_mut_ptr(), one) };
    assert_eq!(status, 0, "libFuzzer failed");
}
