//! Tells the command which profile builds it.

#[expect(
    clippy::disallowed_methods,
    reason = "cargo passes its settings in variables"
)]
fn main() -> Result<(), std::env::VarError> {
    // `debug`, or `release` for every profile that inherits from it.
    println!(
        "cargo::rustc-env=CAXTON_PROFILE={}",
        std::env::var("PROFILE")?
    );
    println!("cargo::rerun-if-changed=build.rs");
    Ok(())
}
