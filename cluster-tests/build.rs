//! Links the command under test for a fixed address.

fn main() {
    // Otherwise the loader relocates 750,000 pointers of the quick build, in each process that the tests start.
    println!("cargo::rustc-link-arg-bins=-no-pie");
    println!("cargo::rerun-if-changed=build.rs");
}
