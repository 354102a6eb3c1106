//! The load generator for `cargo run -p loadgen`, which does not build the router.

fn main() -> std::process::ExitCode {
    loadgen::main()
}
