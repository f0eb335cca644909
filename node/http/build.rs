//! Removes the white space from the OpenAPI document that the binary contains, which is 300 KB of it.

use std::{env, fs, io, path::PathBuf};

const DOCUMENT: &str = "../api/openapi.json";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed={DOCUMENT}");
    // A string of JSON contains no line feed, so all white space at the start of a line is indentation.
    let compact: String = fs::read_to_string(DOCUMENT)?
        .lines()
        .map(str::trim_start)
        .collect();
    let folder = env::var_os("OUT_DIR")
        .map(PathBuf::from)
        .ok_or(io::ErrorKind::NotFound)?;
    fs::write(folder.join("openapi.json"), compact)
}
