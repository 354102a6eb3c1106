//! Random topics and filters.

use fastrand::Rng;

pub fn join(rng: &mut Rng, parts: &[&str], count_max: usize, separator: &str) -> String {
    (0..rng.usize(1..=count_max)).map(|_| *rng.choice(parts).unwrap()).collect::<Vec<_>>().join(separator)
}

pub fn random_topic(rng: &mut Rng) -> String {
    let topic = join(rng, &["a", "a", "b", "a-", "ab", "", "$s", "wamp", "x.y z"], 4, "/");
    if topic.is_empty() { random_topic(rng) } else { topic }
}

pub fn random_filter(rng: &mut Rng) -> String {
    let topic = random_topic(rng);
    let mut levels: Vec<_> = topic.split('/').map(|level| if rng.bool() { "+" } else { level }).collect();
    if rng.bool() {
        *levels.last_mut().unwrap() = "#";
    }
    levels.join("/")
}
