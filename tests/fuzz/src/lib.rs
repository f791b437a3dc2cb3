//! Gives a parser's test many inputs. The test is the same in all three cases:
//!
//! | When | Inputs |
//! |---|---|
//! | by default | the seeds, then random changes of them, which are the same in each run |
//! | `SHOAL_FUZZ_INPUT=FILE` | that file |
//! | under `tests/scripts/fuzz.sh` | what libFuzzer derives from those of the first row |

#[allow(unexpected_cfgs, reason = "tests/fuzz/rustc.sh sets `fuzzing`")]
mod guided;
mod mutate;

use std::{
    env, fs,
    panic::{self, AssertUnwindSafe},
    path::Path,
};

use mutate::Mutator;

/// Calls `body`, which panics if the parser breaks a rule. `rounds` is the number of changed seeds in an ordinary test.
pub fn run(seeds: &[impl AsRef<[u8]>], rounds: usize, mut body: impl FnMut(&[u8])) {
    let seeds: Vec<&[u8]> = seeds.iter().map(AsRef::as_ref).collect();
    assert!(!seeds.is_empty(), "there are no seeds");
    if let Some(file) = env::var_os("SHOAL_FUZZ_INPUT") {
        return body(&fs::read(file).expect("SHOAL_FUZZ_INPUT names a file"));
    }
    let mut mutator = Mutator::new(&seeds);
    let inputs = seeds.iter().map(|seed| seed.to_vec()).chain((0..rounds).map(|_| mutator.input()));
    if let Some(directory) = env::var_os("SHOAL_FUZZ_DIR") {
        // libFuzzer rarely finds the ends of numbers in text, so it starts from the changed seeds too.
        return guided::run(Path::new(&directory), &inputs.collect::<Vec<_>>(), &mut body);
    }
    for input in inputs {
        if panic::catch_unwind(AssertUnwindSafe(|| body(&input))).is_err() {
            panic!("the input was b\"{}\"", input.escape_ascii());
        }
    }
}

/// The content of the files in a directory, in the order of their names.
pub fn files(directory: impl AsRef<Path>) -> Vec<Vec<u8>> {
    let entries = fs::read_dir(directory).expect("the directory of the seeds exists");
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("the directory is readable").path()).collect();
    paths.sort();
    paths.iter().filter(|path| path.is_file()).map(|path| fs::read(path).expect("a seed is readable")).collect()
}
