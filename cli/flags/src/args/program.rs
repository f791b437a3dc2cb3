//! The end of a command line that starts a program. As in Docker, every word after the image belongs
//! to the program, also one that looks like a flag of Shoal.
//!
//! clap matches flags until its last positional argument has a value. So the image and the command are one argument.

use clap::Args;

#[derive(Debug, Args)]
pub struct Program {
    /// The image, such as nginx:1.27 or registry:5000/team/app; all words after it replace the image's command
    #[arg(id = "image", required = true, num_args = 1.., trailing_var_arg = true, value_names = ["IMAGE", "COMMAND"])]
    words: Vec<String>,
}

impl Program {
    pub fn image(&self) -> &str {
        split(&self.words).0
    }

    pub fn command(&self) -> &[String] {
        split(&self.words).1
    }
}

/// The image, and the command that follows it. A `--` between them is dropped.
fn split(words: &[String]) -> (&str, &[String]) {
    match words.split_first().expect("clap requires the image") {
        (image, [escape, command @ ..]) if escape == "--" => (image, command),
        (image, command) => (image, command),
    }
}
