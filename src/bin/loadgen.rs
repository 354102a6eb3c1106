//! The load generator as an executable of this package, so that `cargo install` brings it too.

fn main() -> std::process::ExitCode {
    loadgen::main()
}
