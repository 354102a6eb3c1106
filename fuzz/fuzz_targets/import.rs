//! The files of mosquitto and Crossbar.io: no input panics, and the node takes every realm that is read.

#![no_main]

use import::{File, crossbar, mosquitto};
use libfuzzer_sys::fuzz_target;
use security::files::{Declared, check};

fuzz_target!(|bytes: &[u8]| {
    let file = |bytes| File { name: "file", bytes };
    // A form feed separates the password file from the ACL file.
    let (passwords, acl) = match bytes.iter().position(|byte| *byte == 0x0c) {
        Some(at) => (Some(file(&bytes[..at])), &bytes[at + 1..]),
        None => (None, bytes),
    };
    let plans =
        [mosquitto::read(passwords, Some(file(acl)), "realm1"), crossbar::read(file(bytes), &|_| None)];
    for realm in plans.into_iter().flatten().flat_map(|plan| plan.realms) {
        for part in realm.into_parts() {
            if let Err(error) = check(Declared::all("file", vec![part]), &[], u32::MAX) {
                panic!("{error}");
            }
        }
    }
});
