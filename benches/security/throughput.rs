//! Measures the cost of permissions and TLS for each message.

use crate::{Bench, Goal, Result, Size, range, realm};
use benchkit::loads::{Figure, LOADS, Load, median, number};
use testkit::tls::{Authority, Folder};
use testkit::{Node, Setup};

/// A node, and the arguments that the load generator needs for it.
type Side<'a> = (&'a Node, &'a [&'a str]);

/// Both realms are on one node, so that only security differs.
pub fn permissions(bench: &Bench) -> Result<()> {
    let Size { users, groups, grants, .. } = bench.size;
    println!("permissions: {users} users, {groups} groups and {grants} grants against security off");
    let node = Node::with(bench.pinned());
    realm::create_large(&node, &bench.size);
    // A single call in flight measures how fast processors wake up.
    for load in LOADS.iter().filter(|load| load.figure != Figure::P50) {
        compare(bench, load, [(&node, &[]), (&node, &realm::LOGIN)], 0.95)?;
    }
    Ok(())
}

pub fn tls(bench: &Bench) -> Result<()> {
    println!("tls: TLS 1.3 against plain TCP");
    let (folder, authority) = (Folder::new(), Authority::new());
    let listener = authority.sign("127.0.0.1").write(folder.path(), "node") + "\ntls_version_min = \"1.3\"";
    let trusted = folder.write("authority.pem", &authority.pem);
    let arguments = ["--tls", "--ca", trusted.to_str().ok_or("the path is not UTF-8")?];
    let setup = Setup { listener, ..bench.pinned() };
    let (plain, encrypted) = (Node::with(bench.pinned()), Node::with(setup.clone()));
    // One to one, and fan-out.
    for load in &LOADS[..2] {
        compare(bench, load, [(&plain, &[]), (&encrypted, &arguments)], 0.6)?;
    }

    // A new node has no freed memory in which sessions could hide.
    let sessions = bench.size.idle_sessions;
    let connect = ["connect", "--sessions", &sessions.to_string()];
    let report = bench.load(&Node::with(setup), &[connect, arguments].concat(), bench.options.seconds)?;
    let before = number(&report, "/connecting/memory_before_bytes")?;
    let each = (number(&report, "/connecting/memory_bytes")? - before) / sessions as f64;
    bench.print("an idle session, KiB", each / 1_024.0, Goal::AtMost(12.0), &format!("{sessions} sessions"));
    Ok(())
}

/// Prints the median ratio of the second side's messages per CPU-second to the first's. The sides take turns
/// in going first, because the machine's speed drifts.
fn compare(bench: &Bench, load: &Load, sides: [Side<'_>; 2], wanted: f64) -> Result<()> {
    let mut figures = [Vec::new(), Vec::new()];
    for round in 0..bench.options.rounds {
        for side in [round % 2, 1 - round % 2] {
            let (node, arguments) = sides[side];
            let report = bench.load(node, &[load.arguments, arguments].concat(), bench.options.seconds)?;
            figures[side].push(Figure::PerCpuSecond.of(&report)?);
        }
    }
    let ratios: Vec<_> = figures[0].iter().zip(&figures[1]).map(|(without, with)| with / without).collect();
    let ((low, high), [without, with]) = (range(&ratios), figures.map(|side| median(&side)));
    let note = format!("{low:.2} to {high:.2}; {with:.0} against {without:.0} per CPU-second");
    bench.print(load.name.trim_end_matches(", p99"), median(&ratios), Goal::AtLeast(wanted), &note);
    Ok(())
}
