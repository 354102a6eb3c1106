//! The store on real files.

use super::*;
use base::binary::checksum;
use engine::{Engine, EngineError, Row, Write};
use std::error::Error;
use std::fs::Permissions;
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

const MAP: MapBytes = MapBytes { start: 1 << 20, max: 8 << 20 };

fn open(folder: &Path, map: MapBytes) -> Opened {
    let day = Duration::from_secs(86_400);
    let settings = Settings {
        secret: vec![1],
        scrub_timer: day,
        scrub_ttl: day,
        grace: day,
        tombstones_max: usize::MAX,
    };
    Store::open(folder, map, &settings).unwrap()
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
}

fn put(opened: &Opened, key: &str, bytes: &[u8]) -> Result<(), StoreError> {
    block_on(opened.store.put(Kind::Realm, key, Some(bytes.to_vec()))).map(drop)
}

fn close(opened: Opened) -> Actor {
    let actor = opened.store.actor();
    let Opened { store, thread, .. } = opened;
    drop(store);
    drop(thread);
    actor
}

fn values(opened: &Opened) -> Vec<(String, Option<Vec<u8>>)> {
    let mut values: Vec<_> = opened
        .loaded
        .objects
        .iter()
        .map(|object| (object.key.clone(), object.resolved().unwrap().bytes))
        .collect();
    values.sort();
    values
}

#[test]
fn what_is_acknowledged_is_there_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let opened = open(dir.path(), MAP);
    put(&opened, "a", b"1").unwrap();
    put(&opened, "b", b"2").unwrap();
    put(&opened, "a", b"3").unwrap();
    block_on(opened.store.put(Kind::Realm, "b", None)).unwrap();
    block_on(opened.store.reserve_versions(77)).unwrap();
    let actor = close(opened);
    let opened = open(dir.path(), MAP);
    assert_eq!(values(&opened), [("a".into(), Some(b"3".to_vec())), ("b".into(), None)]);
    assert_eq!((opened.store.actor().node, opened.loaded.versions_reserved), (actor.node, 77));
    assert!(opened.loaded.corrupt.is_empty());
    close(opened);
}

/// The number of the file tells nothing: it is the same here, as after `cp -a` into a folder that was just
/// removed.
#[test]
fn an_old_copy_that_was_put_back_writes_under_an_epoch_of_its_own() {
    let dir = tempfile::tempdir().unwrap();
    let (file, copy) = (dir.path().join("data.mdb"), dir.path().join("copy"));
    let first = close(open(dir.path(), MAP));
    std::fs::copy(&file, &copy).unwrap();
    let second = close(open(dir.path(), MAP));
    std::fs::write(&file, std::fs::read(&copy).unwrap()).unwrap();
    let third = close(open(dir.path(), MAP));
    assert_eq!([second.node, third.node], [first.node; 2]);
    assert!(first.epoch < second.epoch && first.epoch < third.epoch && second.epoch != third.epoch);
}

#[test]
fn a_flipped_bit_on_disk_is_reported_and_not_served() {
    let dir = tempfile::tempdir().unwrap();
    let opened = open(dir.path(), MAP);
    put(&opened, "good", b"1").unwrap();
    put(&opened, "unlucky", b"secret-value").unwrap();
    close(opened);
    let file = dir.path().join("data.mdb");
    let mut bytes = std::fs::read(&file).unwrap();
    let mut flipped = 0;
    // Old pages may hold the bytes as well.
    for at in 0..bytes.len() - 12 {
        if &bytes[at..at + 12] == b"secret-value" {
            bytes[at] ^= 1;
            flipped += 1;
        }
    }
    assert!(flipped > 0);
    std::fs::write(&file, bytes).unwrap();
    let opened = open(dir.path(), MAP);
    assert_eq!(values(&opened), [("good".into(), Some(b"1".to_vec()))]);
    assert_eq!(opened.loaded.corrupt.len(), 1);
    assert_eq!(opened.loaded.corrupt[0], "the checksum does not match");
    assert_eq!(opened.store.stats().corrupt.load(Relaxed), 1);
    // An operator may write it anew.
    put(&opened, "unlucky", b"2").unwrap();
    close(opened);
    let opened = open(dir.path(), MAP);
    assert!(opened.loaded.corrupt.is_empty());
    assert_eq!(opened.loaded.objects.len(), 2);
    close(opened);
}

/// Changes a row behind the store's back, as a flipped bit would.
fn damage_sums(folder: &Path) {
    let mut engine = LmdbEngine::open(folder, MAP).unwrap();
    let mut rows = vec![];
    engine.sums(&mut |row, bytes| rows.push((row.to_vec(), bytes.to_vec()))).unwrap();
    let (row, mut bytes) = rows.into_iter().find(|(row, _)| row.len() == 2).unwrap();
    bytes[3] ^= 1;
    engine.commit(&[Write::Sum { row, bytes }]).unwrap();
}

#[test]
fn sums_agree_after_a_restart_and_a_difference_is_reported_once() {
    let dir = tempfile::tempdir().unwrap();
    let reopened = || {
        let opened = open(dir.path(), MAP);
        let differences = opened.store.stats().sum_differences.load(Relaxed);
        close(opened);
        differences
    };
    let opened = open(dir.path(), MAP);
    for number in 0..20 {
        put(&opened, &format!("k{}", number % 7), b"1").unwrap();
    }
    block_on(opened.store.put(Kind::Realm, "k3", None)).unwrap();
    close(opened);
    assert_eq!(reopened(), 0);
    damage_sums(dir.path());
    assert_eq!(reopened(), 1);
    assert_eq!(reopened(), 0);
}

#[test]
fn a_full_store_refuses_and_still_reads() {
    let dir = tempfile::tempdir().unwrap();
    let map = MapBytes { start: 256 << 10, max: 512 << 10 };
    let opened = open(dir.path(), map);
    let large = vec![1; 100_000];
    let stored = (0..20).take_while(|n| put(&opened, &format!("k{n}"), &large).is_ok()).count();
    assert!((1..6).contains(&stored), "{stored}");
    let refused = put(&opened, "more", &large);
    assert_eq!(refused, Err(StoreError::Full { map_bytes: 512 << 10 }));
    close(opened);
    let opened = open(dir.path(), map);
    assert_eq!(opened.loaded.objects.len(), stored);
    close(opened);
}

/// The store of a node of the first version: two realms, one of them removed, and what a topic retains.
#[test]
fn a_store_of_the_first_version_opens_whole_and_takes_writes() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join(DATA_FILE), include_bytes!("testdata/format1.mdb")).unwrap();
    let opened = open(dir.path(), MAP);
    let stats = opened.store.stats();
    let found = [stats.corrupt.load(Relaxed), stats.sum_differences.load(Relaxed)];
    assert_eq!((found, opened.loaded.objects.len()), ([0, 0], 3));
    let is_there = |key: &str| {
        let object = opened.loaded.objects.iter().find(|object| object.key == key).unwrap();
        object.resolved().unwrap().bytes.is_some()
    };
    assert!(is_there("com.example.plain") && !is_there("com.example.removed"));
    let retained = opened.loaded.objects.iter().find(|object| object.kind == Kind::Retained).unwrap();
    let held = crate::retained::RetainedObject::decode(&retained.resolved().unwrap().bytes.unwrap()).unwrap();
    assert_eq!(held.topic, "com.example.news");
    assert!(opened.loaded.versions_reserved > 0);
    let node = opened.store.actor().node;
    assert_eq!(node, held.node.0, "it is the node that it was");
    put(&opened, "com.example.plain", b"2").unwrap();
    close(opened);
    let opened = open(dir.path(), MAP);
    assert_eq!((opened.store.actor().node, opened.loaded.objects.len()), (node, 3));
    close(opened);
}

#[test]
fn a_store_that_cannot_be_used_is_named_with_the_reason_and_a_remedy() {
    let sound = include_bytes!("testdata/format1.mdb");
    let failure = |file: &Path| {
        let day = Duration::from_secs(86_400);
        let settings = Settings {
            secret: vec![1],
            scrub_timer: day,
            scrub_ttl: day,
            grace: day,
            tombstones_max: usize::MAX,
        };
        let error = Store::open(file.parent().unwrap(), MAP, &settings).expect_err("it cannot be used");
        assert!(error.to_string().contains(file.to_str().unwrap()), "{error}");
        (error.source().unwrap().to_string(), error.advice().unwrap())
    };
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join(DATA_FILE);
    let shorter = &sound[..sound.len() / 2 / 4_096 * 4_096];
    for (bytes, reason) in [
        (&b""[..], "it is empty"),
        (b"#!/bin/sh\n", "it does not begin as a store does"),
        (&[0; 8_192], "it does not begin as a store does"),
        (shorter, "it is cut short: page "),
    ] {
        std::fs::write(&file, bytes).unwrap();
        let (found, advice) = failure(&file);
        assert!(found.starts_with(reason) && advice.contains("signalbox store reset"), "{found}: {advice}");
        assert_eq!(std::fs::read(&file).unwrap(), bytes, "nothing was changed");
    }
    std::fs::write(&file, sound).unwrap();
    let mut engine = LmdbEngine::open(dir.path(), MAP).unwrap();
    let mut later = b"SBM\x02 and what only that version knows".to_vec();
    later.extend_from_slice(&checksum(&later));
    engine.commit(&[Write::Meta { row: Row::Identity, bytes: later }]).unwrap();
    drop(engine);
    let (found, advice) = failure(&file);
    assert!(found.contains("later version") && advice.contains("Run that version"), "{found}: {advice}");
}

#[test]
fn a_first_start_that_was_cut_off_is_made_good_by_the_next() {
    let dir = tempfile::tempdir().unwrap();
    let begun = dir.path().join("begun");
    std::fs::create_dir(&begun).unwrap();
    std::fs::write(begun.join(DATA_FILE), b"").unwrap();
    drop(LmdbEngine::open(dir.path(), MAP).unwrap());
    assert!(!begun.exists());
    LmdbEngine::open(dir.path(), MAP).unwrap();
}

#[test]
fn the_remedy_of_a_disk_that_refuses_is_that_of_the_disk() {
    let refused = |kind: ErrorKind| {
        let cause = check::Damage::Unreadable(kind.into());
        let source = EngineError::Broken(cause.into());
        OpenError::Engine { path: DATA_FILE.into(), source }.advice().unwrap()
    };
    assert!(refused(ErrorKind::PermissionDenied).contains("must belong to the user"));
    assert!(refused(ErrorKind::StorageFull).contains("Make room"));
    assert!(refused(ErrorKind::ReadOnlyFilesystem).contains("writable"));
}

#[test]
fn a_store_in_use_is_copied_and_put_back_under_a_new_epoch() {
    let dir = tempfile::tempdir().unwrap();
    let (data_dir, copy) = (dir.path().join("data"), dir.path().join("a.backup"));
    let opened = open(&data_dir.join(FOLDER), MAP);
    put(&opened, "a", b"1").unwrap();
    block_on(opened.store.back_up(copy.clone())).unwrap();
    assert!(block_on(opened.store.back_up(copy.clone())).is_err(), "nothing is written over");
    put(&opened, "b", b"2").unwrap();
    let before = close(opened);
    let summary = backup::verify(&copy).unwrap();
    assert_eq!((summary.objects, summary.node.into_bytes()), (1, before.node));

    let now = std::time::SystemTime::now();
    let lock = crate::lock::Lock::take(&data_dir.join(crate::lock::CONTROL_LOCK)).unwrap();
    assert!(matches!(
        backup::restore(&copy, &[], |_| Ok(()), &data_dir, now),
        Err(backup::BackupError::Runs)
    ));
    drop(lock);
    std::fs::set_permissions(&copy, Permissions::from_mode(0o444)).unwrap();
    let (_, aside) = backup::restore(&copy, &[], |_| Ok(()), &data_dir, now).unwrap();
    assert!(aside.unwrap().join(DATA_FILE).exists());
    let mode = std::fs::metadata(data_dir.join(FOLDER).join(DATA_FILE)).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600, "the node can write it, and nobody else read it");
    let opened = open(&data_dir.join(FOLDER), MAP);
    assert_eq!(values(&opened), [("a".into(), Some(b"1".to_vec()))]);
    let after = close(opened);
    assert!(after.node == before.node && after.epoch > before.epoch);
}
