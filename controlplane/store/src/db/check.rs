//! Checks the data file before it is mapped: LMDB trusts its content, and reading a mapped page beyond the
//! end of the file kills the process.
//!
//! ```text
//! meta page 0 │ meta page 1 │ page 2 ...
//!
//! later meta page ─▶ tree of free pages
//!                 └▶ tree of names of databases ─▶ a tree for each database
//! ```
//! Every page of these trees must be in the file, have the expected type, and contain only valid references.
//! The records are checked later, by their checksums. Only the layout of LMDB 0.9 and 64-bit machines is
//! known here: `MDB_page`, `MDB_node`, `MDB_meta` and `MDB_db` of `mdb.c`.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Why a data file must not be mapped.
#[derive(Debug, thiserror::Error)]
pub enum Damage {
    #[error("it cannot be read")]
    Unreadable(#[from] io::Error),
    #[error("it is empty")]
    Empty,
    #[error("it does not begin as a store does")]
    Foreign,
    #[error("it has version {0} of LMDB's format, this program knows version {VERSION}")]
    Version(u32),
    #[error(
        "it is cut short: page {page} is missing, the file ends after {pages} pages of {page_bytes} bytes"
    )]
    Short { page: u64, pages: u64, page_bytes: usize },
    #[error("page {page} is damaged: {what}")]
    Page { page: u64, what: &'static str },
}

/// Looks at every page in use. A file that is not there is a new store.
pub fn check(path: &Path) -> Result<(), Damage> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error.into()),
    };
    let bytes = file.metadata()?.len();
    if bytes == 0 {
        return Err(Damage::Empty);
    }
    let first = Meta::read(&file, 0)?;
    let second = Meta::read(&file, first.page_bytes as u64)?;
    let meta = if second.transaction > first.transaction { second } else { first };
    let page_bytes = meta.page_bytes;
    let mut pages = Pages { file, page_bytes, count: bytes / page_bytes as u64, left: meta.last_page + 1 };
    let mut page = vec![0; page_bytes];
    // Pages to be looked at, and how many levels of pages each begins.
    let mut trees: Vec<(u64, u16)> = meta.roots.into_iter().flatten().collect();
    while let Some((number, levels)) = trees.pop() {
        pages.read(number, &mut page)?;
        let broken = |what| Damage::Page { page: number, what };
        let is_branch = levels > 1;
        if u16_at(&page, 10) != if is_branch { BRANCH } else { LEAF } {
            return Err(broken("it is of another kind"));
        }
        let (lower, upper) = (usize::from(u16_at(&page, 12)), usize::from(u16_at(&page, 14)));
        if !(HEAD_BYTES..=upper).contains(&lower) || upper > page_bytes || lower % 2 != 0 {
            return Err(broken("its bounds are wrong"));
        }
        for at in (HEAD_BYTES..lower).step_by(2) {
            let node = usize::from(u16_at(&page, at));
            if node < upper || node + NODE_BYTES > page_bytes {
                return Err(broken("an entry lies outside"));
            }
            let (size, node_flags) = (u32_at(&page, node) as usize, u16_at(&page, node + 4));
            let data = node + NODE_BYTES + usize::from(u16_at(&page, node + 6));
            if is_branch {
                trees.push((size as u64 | u64::from(node_flags) << 32, levels - 1));
                continue;
            }
            let data_bytes = if node_flags & FAR != 0 { 8 } else { size };
            if data + data_bytes > page_bytes {
                return Err(broken("an entry is too long"));
            }
            if node_flags & FAR != 0 {
                pages.run(u64_at(&page, data), size)?;
            } else if node_flags & TREE != 0 {
                if size != TREE_BYTES {
                    return Err(broken("a database has no description"));
                }
                trees.extend(root(&page, data));
            }
        }
        if is_branch && lower == HEAD_BYTES {
            return Err(broken("it leads nowhere"));
        }
    }
    Ok(())
}

struct Meta {
    page_bytes: usize,
    /// Of the free pages and of the names.
    roots: [Option<(u64, u16)>; 2],
    last_page: u64,
    transaction: u64,
}

impl Meta {
    fn read(file: &File, at: u64) -> Result<Self, Damage> {
        let mut page = [0; HEAD_BYTES + META_BYTES];
        file.read_exact_at(&mut page, at).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => Damage::Foreign,
            _ => error.into(),
        })?;
        let meta = &page[HEAD_BYTES..];
        if u16_at(&page, 10) & META == 0 || u32_at(meta, 0) != MAGIC {
            return Err(Damage::Foreign);
        }
        if u32_at(meta, 4) != VERSION {
            return Err(Damage::Version(u32_at(meta, 4)));
        }
        let page_bytes = u32_at(meta, 24) as usize;
        if !page_bytes.is_power_of_two() || !(PAGE_BYTES_MIN..=PAGE_BYTES_MAX).contains(&page_bytes) {
            return Err(Damage::Foreign);
        }
        let roots = [24, 24 + TREE_BYTES].map(|tree| root(meta, tree));
        let (last_page, transaction) = (u64_at(meta, 120), u64_at(meta, 128));
        Ok(Self { page_bytes, roots, last_page, transaction })
    }
}

/// The first page of the tree that is described at `at`, and its levels; none: it is empty.
fn root(bytes: &[u8], at: usize) -> Option<(u64, u16)> {
    let page = u64_at(bytes, at + TREE_BYTES - 8);
    (page != u64::MAX).then(|| (page, u16_at(bytes, at + 6)))
}

struct Pages {
    file: File,
    page_bytes: usize,
    /// In the file. There may be fewer than were ever used: the last ones may be free.
    count: u64,
    /// Trees that have more pages than were ever used go in circles.
    left: u64,
}

impl Pages {
    fn read(&mut self, number: u64, page: &mut [u8]) -> Result<(), Damage> {
        self.left =
            self.left.checked_sub(1).ok_or(Damage::Page { page: number, what: "it is used twice" })?;
        if number >= self.count {
            return Err(Damage::Short { page: number, pages: self.count, page_bytes: self.page_bytes });
        }
        self.file.read_exact_at(page, number * self.page_bytes as u64)?;
        if u64_at(page, 0) != number {
            return Err(Damage::Page { page: number, what: "it is another one" });
        }
        Ok(())
    }

    /// A value of so many bytes in pages of its own.
    fn run(&mut self, first: u64, bytes: usize) -> Result<(), Damage> {
        let mut head = [0; HEAD_BYTES];
        self.read(first, &mut head)?;
        let pages = u64::from(u32_at(&head, 12));
        let is_long = u16_at(&head, 10) & OVERFLOW != 0
            && pages * self.page_bytes as u64 >= (HEAD_BYTES + bytes) as u64;
        if !is_long {
            return Err(Damage::Page { page: first, what: "it does not hold the value that it should" });
        }
        if first + pages > self.count {
            return Err(Damage::Short { page: self.count, pages: self.count, page_bytes: self.page_bytes });
        }
        Ok(())
    }
}

fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_ne_bytes([bytes[at], bytes[at + 1]])
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from(u16_at(bytes, at)) | u32::from(u16_at(bytes, at + 2)) << 16
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from(u32_at(bytes, at)) | u64::from(u32_at(bytes, at + 4)) << 32
}

const MAGIC: u32 = 0xBEEF_C0DE;
const VERSION: u32 = 1;
const PAGE_BYTES_MIN: usize = 256;
const PAGE_BYTES_MAX: usize = 32_768;
/// `mp_pgno u64 │ mp_pad u16 │ mp_flags u16 │ mp_lower u16, mp_upper u16, or mp_pages u32 │ mp_ptrs u16 ...`
const HEAD_BYTES: usize = 16;
/// `mn_lo u16, mn_hi u16: length or page │ mn_flags u16 │ mn_ksize u16 │ key │ data`
const NODE_BYTES: usize = 8;
/// `md_pad u32: bytes of a page │ md_flags u16 │ md_depth u16 │ 4 × u64 │ md_root u64`
const TREE_BYTES: usize = 48;
/// `mm_magic u32 │ mm_version u32 │ mm_address u64 │ mm_mapsize u64 │ 2 × tree │ mm_last_pg u64 │ mm_txnid
/// u64`
const META_BYTES: usize = 136;
/// Flags of pages ...
const BRANCH: u16 = 1;
const LEAF: u16 = 2;
const OVERFLOW: u16 = 4;
const META: u16 = 8;
/// ... and of entries: the value has pages of its own, or is a database.
const FAR: u16 = 1;
const TREE: u16 = 2;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::db::engine::{Engine, Write};
    use crate::db::env::{LmdbEngine, MapBytes};
    use std::ops::ControlFlow;

    const MAP: MapBytes = MapBytes { start: 1 << 20, max: 64 << 20 };

    /// A store with records of all lengths, some of which were removed again.
    fn store(folder: &Path) -> Vec<u8> {
        let mut engine = LmdbEngine::open(folder, MAP).unwrap();
        let object = |number: u32| {
            let mut place = [0; 32];
            place[..4].copy_from_slice(&number.wrapping_mul(0x9E37_79B1).to_be_bytes());
            (place, vec![number as u8; number as usize * 37 % 9_000])
        };
        for round in 0..10 {
            let writes = (round * 100..round * 100 + 100).map(object);
            let writes = writes.map(|(place, record)| Write::Object { place, record });
            engine.commit(&writes.collect::<Vec<_>>()).unwrap();
            let gone = (round * 100..round * 100 + 60).map(|number| Write::Gone { place: object(number).0 });
            engine.commit(&gone.collect::<Vec<_>>()).unwrap();
            check(&folder.join("data.mdb")).unwrap();
        }
        drop(engine);
        std::fs::read(folder.join("data.mdb")).unwrap()
    }

    #[test]
    fn a_sound_file_passes_and_one_that_is_cut_short_does_not() {
        let dir = tempfile::tempdir().unwrap();
        let (bytes, file) = (store(dir.path()), dir.path().join("data.mdb"));
        assert!(matches!(check(&dir.path().join("none")), Ok(())));
        for length in (0..bytes.len()).step_by(4_096 * 7) {
            std::fs::write(&file, &bytes[..length]).unwrap();
            let damage = check(&file).expect_err("it is cut short");
            assert!(matches!(damage, Damage::Empty | Damage::Short { .. }), "{damage}");
        }
    }

    /// A file that passes the check can be read to its end without crashing the process.
    #[test]
    fn a_file_with_pages_that_were_lost_or_changed_is_found_or_can_be_read() {
        let dir = tempfile::tempdir().unwrap();
        let (bytes, file) = (store(dir.path()), dir.path().join("data.mdb"));
        let (mut rng, mut found) = (fastrand::Rng::with_seed(7), 0);
        for _ in 0..400 {
            let mut bad = bytes.clone();
            let page = rng.usize(..bad.len() / 4_096) * 4_096;
            match rng.u32(..3) {
                0 => bad[page..page + 4_096].fill(0),
                1 => bad.copy_within(0..4_096, page),
                _ => (0..8).for_each(|_| bad[page + rng.usize(..64)] = rng.u8(..)),
            }
            std::fs::write(&file, &bad).unwrap();
            if check(&file).is_err() {
                found += 1;
            } else if let Ok(engine) = LmdbEngine::open(dir.path(), MAP) {
                let _ = engine.walk(&[], &mut |_, _| ControlFlow::Continue(()));
            }
        }
        // Many pages are free.
        assert!(found > 80, "{found}");
    }
}
