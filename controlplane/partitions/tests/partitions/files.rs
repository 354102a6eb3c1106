//! The log in a real folder.

use partitions::log::{EntryId, Folder, Log, LogError, ReplicaId, Span};
use std::os::unix::fs::PermissionsExt;

#[test]
fn a_folder_keeps_its_entries_and_survives_the_loss_of_a_file() {
    let (parent, id) = (tempfile::tempdir().unwrap(), ReplicaId(1));
    let path = parent.path().join("log");
    let open = || Log::open(Folder::new(&path), 1_000, 7).unwrap();
    let mut log = open();
    log.create(id);
    // More segments than stay open.
    for index in 1..=100 {
        log.append(id, EntryId { index, term: 1 }, &[index as u8; 1_000]).unwrap();
        log.flush().unwrap();
        while log.tidy().unwrap() {
            log.flush().unwrap();
        }
    }
    let mut files: Vec<_> = std::fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    assert_eq!(files[0].metadata().unwrap().permissions().mode() & 0o777, 0o600);
    std::fs::remove_file(&files[0]).unwrap();
    std::fs::write(path.join("notes.log"), "not a segment").unwrap();

    let (mut log, mut data) = (open(), Vec::new());
    let mut read = |index: u64| log.read(id, Span::of(index, 0, &[index as u8; 1_000]), &mut data);
    assert!(matches!(read(1), Err(LogError::Damaged(_))));
    (2..=100).for_each(|index| read(index).unwrap());
}
