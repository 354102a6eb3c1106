//! The log on a simulated disk and on a real one, and the balancer on seeded clusters.

mod balancer;
mod files;
mod log;

/// The seeds that `SEEDS=from..to` names, or the first `usual` ones.
fn each_seed(usual: u64, run: impl Fn(u64) + std::panic::RefUnwindSafe) {
    let named = std::env::var("SEEDS").ok().map(|range| {
        let (from, to) = range.split_once("..").expect("from..to");
        from.parse().expect("a number")..to.parse().expect("a number")
    });
    for seed in named.unwrap_or(0..usual) {
        let outcome = std::panic::catch_unwind(|| run(seed));
        assert!(outcome.is_ok(), "seed {seed} fails; SEEDS={seed}..{} replays it", seed + 1);
    }
}
