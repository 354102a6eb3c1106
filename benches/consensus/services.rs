//! The speed of locks and names, with sessions on all nodes.

use crate::nodes::{acquire, call};
use crate::{Size, print_times};
use benchkit::loads::median;
use serde_json::json;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};
use testkit::{Client, Node, PATIENCE, Wire, eventually};

pub fn locks(nodes: &[Node], size: &Size) {
    let many = if size.is_full { 48 } else { 3 };
    for (sessions, locks, has_write) in
        [(many, many, false), (many, many, true), (many, 1, false), (1, 1, false)]
    {
        let rates: Vec<_> =
            (0..size.rounds).map(|_| sections(nodes, sessions, locks, has_write, size.seconds)).collect();
        let inside = if has_write { "a guarded write" } else { "nothing" };
        println!("locks, {sessions} sessions on {locks}, {inside} inside: {:.0} sections/s", median(&rates));
    }
}

/// Sections a second. Each session waits for the answer to one call before it makes the next.
fn sections(nodes: &[Node], sessions: usize, locks: usize, has_write: bool, seconds: f64) -> f64 {
    let clients: Vec<_> =
        nodes.iter().cycle().take(sessions).map(|node| Client::join(node, Wire::PLAIN)).collect();
    let tokens: Vec<_> = (0..locks).map(|_| AtomicU64::new(0)).collect();
    let (count, began) = (&AtomicU64::new(0), Instant::now());
    std::thread::scope(|scope| {
        for (index, mut client) in clients.into_iter().enumerate() {
            let (name, token_last) = (format!("lock{}", index % locks), &tokens[index % locks]);
            scope.spawn(move || {
                while began.elapsed().as_secs_f64() < seconds {
                    let token = acquire(&mut client, &name);
                    assert!(token_last.swap(token, SeqCst) < token, "tokens rise");
                    if has_write {
                        let put =
                            json!({"key": name, "value": token, "lock": {"name": name, "token": token}});
                        call(&mut client, "kv.put", put).expect("the token is valid");
                    }
                    let answer = call(&mut client, "lock.release", json!({"name": name})).expect("an answer");
                    assert_eq!(answer["released"], true);
                    count.fetch_add(1, SeqCst);
                }
            });
        }
    });
    count.load(SeqCst) as f64 / began.elapsed().as_secs_f64()
}

pub fn names(nodes: &[Node], size: &Size) {
    for scope in ["eventual", "consistent", "strong"] {
        let mut clients: Vec<_> = nodes.iter().map(|node| Client::join(node, Wire::PLAIN)).collect();
        let times = (0..size.trials * nodes.len()).map(|number| {
            let (name, owner, began) =
                (format!("{scope}.name{number}"), &mut clients[number % nodes.len()], Instant::now());
            let session = owner.session;
            eventually("a name is registered", || {
                call(owner, "name.register", json!({"name": name, "scope": scope})).ok()
            });
            for client in &mut clients {
                while !call(client, "name.lookup", json!({"name": name}))
                    .is_ok_and(|found| found["session"] == session)
                {
                    assert!(began.elapsed() < PATIENCE, "{name} is not found");
                }
            }
            began.elapsed()
        });
        print_times(&format!("names, {scope}, request to found on all nodes"), times.collect(), NAME_WANTED);
    }
}

const NAME_WANTED: Duration = Duration::from_millis(20);
