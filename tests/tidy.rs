//! Reads the sources and documents of this repository and checks the rules that no compiler knows.
//!
//! Each rule is one test; a failure lists every place that breaks it.

use model::config::TABLES;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// A source file; `code` has no comments and no unit tests, so words in prose and test clocks do not count.
struct Source {
    path: String,
    text: String,
    code: Vec<(usize, String)>,
}

#[test]
fn only_the_io_folder_names_the_ring_and_its_executor() {
    forbid(|source| {
        let inside = source.is_in("dataplane/src/io") || source.is_in("benches") || source.is_in("tests");
        if inside { vec![] } else { vec!["glommio::", "io_uring::", "use glommio", "use io_uring"] }
    });
}

/// A shard looks after its executor only while it knows of a task there.
#[test]
fn tasks_beside_a_shard_are_counted() {
    forbid(|source| {
        let exempt = source.is_in("dataplane/src/io/tasks.rs") || !source.is_in("dataplane/src");
        if exempt { vec![] } else { vec!["spawn_local", "spawn_scoped_local", "TimerAction"] }
    });
}

/// The compiler keeps each crate to its manifest; this keeps the manifests to the design.
#[test]
fn the_planes_do_not_depend_on_each_other() {
    let members = members();
    let names_in = |folder: &str| -> Vec<String> {
        members.iter().filter(|member| member.starts_with(folder)).map(|member| name_of(member)).collect()
    };
    for (folder, others, libraries) in [
        (
            "common",
            &["dataplane", "controlplane", "loadgen"][..],
            &["tokio", "glommio", "heed", "io-uring"][..],
        ),
        ("dataplane", &["controlplane", "loadgen"], &["tokio", "heed"]),
        ("dataplane/", &[], &["glommio", "io-uring"]),
        ("dataplane/router", &["dataplane/auth"], &["apispec"]),
        ("controlplane", &["dataplane", "loadgen"], &["glommio", "io-uring"]),
        ("loadgen", &["dataplane", "controlplane"], &["tokio", "glommio"]),
    ] {
        let mut forbidden: Vec<_> = others.iter().flat_map(|other| names_in(other)).collect();
        forbidden.extend(libraries.iter().map(|name| (*name).to_owned()));
        for member in members.iter().filter(|member| member.starts_with(folder)) {
            let mut wrong = dependencies_of(member);
            wrong.retain(|name| forbidden.contains(name));
            assert!(wrong.is_empty(), "{member} depends on {wrong:?}");
        }
    }
}

/// A change in one of these rebuilds none of the others, nor the drivers.
#[test]
fn only_start_up_code_depends_on_admin_bridge_or_commands() {
    for member in members().iter().filter(|member| ![".", "controlplane"].contains(&member.as_str())) {
        let mut wrong = dependencies_of(member);
        wrong.retain(|name| ["admin", "bridge", "cli", "controlplane"].contains(&name.as_str()));
        assert!(wrong.is_empty(), "{member} depends on {wrong:?}");
    }
}

/// In these crates every file can be read with those below it alone.
#[test]
fn no_files_import_each_other_in_a_circle() {
    let sources = sources();
    let is_layered = |member: &&String| {
        let names = [
            "store",
            "cluster",
            "coordination",
            "bridge",
            "http-client",
            "local",
            "identity",
            "admin",
            "procedures",
        ];
        member.starts_with("common") || names.contains(&name_of(member).as_str())
    };
    for member in members().iter().filter(is_layered) {
        assert_eq!(circles(imports(&sources, member)), Imports::new(), "in {member}");
    }
}

#[test]
fn no_modules_of_the_control_plane_import_each_other_in_a_circle() {
    let part = |module: &String| module.split("::").take(2).collect::<Vec<_>>().join("::");
    let mut files = imports(&sources(), "controlplane/drivers");
    let mut parts = Imports::new();
    for (file, imports) in &files {
        let others = imports.iter().map(part).filter(|other| *other != part(file));
        parts.entry(part(file)).or_default().extend(others);
    }
    assert_eq!(circles(parts), Imports::new());
    files.retain(|file, _| part(file) == "crate::node");
    assert_eq!(circles(files), Imports::new());
}

#[test]
fn no_parts_of_the_router_import_each_other_in_a_circle() {
    let part = |module: &String| module.split("::").take(2).collect::<Vec<_>>().join("::");
    let mut parts = Imports::new();
    for (file, imports) in &imports(&sources(), "dataplane/router") {
        parts.entry(part(file)).or_default().extend(imports.iter().map(part).filter(|it| *it != part(file)));
    }
    assert_eq!(circles(parts), Imports::new());
}

type Imports = BTreeMap<String, BTreeSet<String>>;

/// The files of a crate as modules, each with the others that it names.
fn imports(sources: &[Source], member: &str) -> Imports {
    let files = sources.iter().filter(|source| !source.path.contains("tests"));
    let named: Vec<_> = files.filter_map(|source| paths(source, &format!("{member}/src"))).collect();
    assert!(!named.is_empty(), "{member} has sources");
    let origin = |path: &String| {
        let files = named.iter().map(|(file, _)| file);
        let owners = files.filter(|file| format!("{path}::").starts_with(&format!("{file}::")));
        owners.max_by_key(|file| file.len()).cloned()
    };
    let of = |(file, paths): &(String, Vec<String>)| {
        (file.clone(), paths.iter().filter_map(origin).filter(|origin| origin != file).collect())
    };
    named.iter().map(of).collect()
}

/// Strips the modules that import none of those left, or are imported by none: they are in no circle.
fn circles(mut imports: Imports) -> Imports {
    loop {
        let files: BTreeSet<_> = imports.keys().cloned().collect();
        let imported: BTreeSet<_> = imports.values().flatten().cloned().collect();
        imports.retain(|file, of| imported.contains(file) && !of.is_disjoint(&files));
        if imports.len() == files.len() {
            return imports;
        }
    }
}

/// The parts of a shard. Each may use only those before it, so they form no circle.
#[rustfmt::skip]
const SHARD_PARTS: &[&str] = &[
    "tls", "secrets", "usage", "config", "output", "feed", "session", "conn", "pushback", "service", "wamp",
    "mqtt", "resume", "http", "gateway", "upkeep", "drain", "shedding",
];
/// Files that put the parts together.
const COMPOSITION: &[&str] = &[
    "dataplane/shard/src/lib.rs",
    "dataplane/shard/src/dispatch.rs",
    "dataplane/shard/src/dispatch/control.rs",
    "dataplane/shard/src/dispatch/remote.rs",
    "dataplane/shard/src/protocols.rs",
    "dataplane/shard/src/machine.rs",
];
const SHARD_FIELDS_MAX: usize = 15;
const METHODS_MAX: usize = 100;

#[test]
fn parts_of_a_shard_use_only_those_before_them() {
    let place = |path: &str| {
        let part = path.strip_prefix("crate::")?.split("::").next()?;

        SHARD_PARTS.iter().position(|known| *known == part)
    };
    let mut wrong = vec![];
    for source in sources().iter().filter(|source| !COMPOSITION.contains(&source.path.as_str())) {
        let Some((file, paths)) = paths(source, "dataplane/shard/src") else { continue };
        if file.ends_with("::tests") {
            continue;
        }
        let Some(own) = place(&file) else { panic!("{file} is no part that this test knows") };
        let names = paths.iter().filter(|path| path.starts_with("crate::"));
        let later = names.filter(|path| place(path).is_none_or(|at| at > own));
        wrong.extend(later.map(|path| format!("{file} names {path}")));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// Long-poll and server-sent events (`http`) and resumption are transports of WAMP, not front ends.
#[test]
fn front_ends_do_not_name_each_other() {
    const FRONT_ENDS: [&str; 3] = ["wamp", "mqtt", "gateway"];
    let front_end = |path: &str| FRONT_ENDS.into_iter().find(|name| path.split("::").nth(1) == Some(name));
    for (file, imports) in imports(&sources(), "dataplane/shard") {
        let Some(own) = front_end(&file) else { continue };
        let others: Vec<_> = imports.iter().filter(|it| front_end(it).is_some_and(|it| it != own)).collect();
        assert!(others.is_empty(), "{file} names {others:?}");
    }
    forbid(|source| {
        let is_in = |part: &str| source.is_in(&format!("dataplane/shard/src/{part}"));
        let mut words = vec![];
        if ["service", "wamp", "gateway"].into_iter().any(is_in) {
            words.extend(["mqtt", "is_mqtt", "codec::mqtt", "crate::conn::mqtt"]);
        }
        if ["service", "mqtt"].into_iter().any(is_in) {
            words.extend(["encode::", "codec::http"]);
        }
        words
    });
}

#[test]
fn no_type_of_a_shard_has_too_many_methods() {
    let mut methods = BTreeMap::<String, usize>::new();
    for source in sources().iter().filter(|source| source.is_in("dataplane/shard/src")) {
        let mut owner = None;
        for (_, line) in &source.code {
            if line.starts_with("impl") && !line.contains(" for ") {
                let name = line.split_once("> ").filter(|_| line.starts_with("impl<"));
                let name = name.map_or(&line["impl ".len()..], |(_, name)| name);
                owner = name.split(['<', ' ']).next();
            } else if line.starts_with('}') {
                owner = None;
            } else if let Some(owner) = owner.filter(|_| names(line, "fn ")) {
                *methods.entry(owner.to_owned()).or_default() += 1;
            }
        }
    }
    assert!(methods.contains_key("Sessions") && methods.contains_key("Conns"), "{methods:?}");
    methods.retain(|_, count| *count > METHODS_MAX);
    assert!(methods.is_empty(), "more than {METHODS_MAX} methods: {methods:?}");
}

#[test]
fn a_shard_is_a_small_composition() {
    forbid(|source| {
        let may = COMPOSITION.contains(&source.path.as_str()) || !source.is_in("dataplane/shard");
        if may { vec![] } else { vec!["impl Shard {"] }
    });
    let text = read(COMPOSITION[0]);
    let fields = text.split_once("pub struct Shard {").expect("the shard").1.split("\n}").next();
    let is_field = |line: &&str| !line.trim().is_empty() && !line.trim().starts_with("//");
    let fields = fields.unwrap_or_default().lines().filter(is_field).count();
    assert!((1..=SHARD_FIELDS_MAX).contains(&fields), "{fields} fields");
}

/// Sessions of another protocol need nothing of theirs changed.
#[test]
fn broker_and_dealer_know_no_messages_of_wamp() {
    forbid(|source| {
        let is_ours =
            ["broker", "dealer"].iter().any(|part| source.is_in(&format!("dataplane/router/src/{part}")));
        if is_ours { vec!["encode::", "decode(", "Message::", "Dict<", "code::"] } else { vec![] }
    });
}

#[test]
fn nothing_is_left_to_do() {
    forbid(|_| vec!["todo!", "unimplemented!", "dbg!"]);
}

/// Machines take `now` as an argument; only their drivers look at a clock.
#[test]
fn only_drivers_read_the_clock() {
    forbid(|source| {
        let machine = source.is_in("dataplane") && source.path.contains("/src/");
        let driver = source.is_in("dataplane/src/io") || source.is_in("dataplane/src/boot.rs");
        if machine && !driver { vec!["Instant::now", "SystemTime::now"] } else { vec![] }
    });
}

/// The message path takes no lock and writes no memory that another core writes. What cores share is the
/// heads of the mesh queues and the sleep flags beside them, the tail of the buffer ring (with the kernel),
/// and snapshots, which nobody writes. Limits by address, user and realm add counters where they are set.
#[test]
fn cores_share_no_lock_and_no_counter() {
    forbid(|source| {
        let shares = [
            "dataplane/src/io/mesh.rs",
            "dataplane/src/io/buffers.rs",
            "dataplane/shard/src/usage.rs",
            "dataplane/router/src/env/span_node.rs",
        ]
        .contains(&source.path.as_str());
        let test = source.is_in("dataplane/src/io/tests");
        if source.is_in("dataplane") && source.path.contains("/src/") && !shares && !test {
            vec!["Mutex", "RwLock", "Condvar", "OnceLock", "AtomicBool", "AtomicU", "AtomicI", "AtomicPtr"]
        } else {
            vec![]
        }
    });
}

#[test]
fn files_stay_small() {
    let long: Vec<String> = sources()
        .iter()
        .map(|source| (source.text.lines().count(), &source.path))
        .filter(|(lines, _)| *lines > FILE_LINES_MAX)
        .map(|(lines, path)| format!("{path}: {lines} lines of {FILE_LINES_MAX}"))
        .collect();
    assert!(long.is_empty(), "{long:#?}");
}

#[test]
fn lines_fit() {
    let mut long = vec![];
    for source in
        sources().iter().filter(|source| !source.is_in("tests") && !source.is_in("dataplane/shard/tests"))
    {
        let lines = source.text.lines().enumerate().filter(|(_, line)| line.chars().count() > COLUMNS_MAX);
        long.extend(lines.map(|(index, _)| format!("{}:{}", source.path, index + 1)));
    }
    assert!(long.is_empty(), "longer than {COLUMNS_MAX} columns: {long:#?}");
}

#[test]
fn every_dependency_has_a_written_reason() {
    let text = read("docs/internals/dependencies.md");
    let mut missing = vec![];
    for member in members() {
        for name in dependencies_of(&member) {
            let own = members().iter().any(|member| name_of(member) == name);
            if !own && !text.lines().any(|line| line.starts_with('|') && line.contains(&format!("`{name}`")))
            {
                missing.push(format!("{member}: {name}"));
            }
        }
    }
    assert!(missing.is_empty(), "{missing:#?}");
    let table = workspace_dependencies(&read("Cargo.toml"));
    let rows =
        text.split_once("## Libraries").expect("a section").1.split("\n## ").next().unwrap_or_default();
    let named =
        rows.lines().filter_map(|line| line.strip_prefix("| `")?.split_once('`').map(|(name, _)| name));
    let gone: Vec<&str> = named.filter(|name| !table.iter().any(|had| had == name)).collect();
    assert!(gone.is_empty(), "no longer a dependency: {gone:?}");
}

/// A dependency nobody uses costs every build and every audit.
#[test]
fn every_dependency_is_used() {
    let sources = sources();
    let mut unused = vec![];
    for member in members() {
        let folders =
            ["src", "tests", "benches"].map(|folder| format!("{member}/{folder}").replace("./", ""));
        for name in dependencies_of(&member) {
            let ident = name.replace('-', "_");
            let mut own = sources.iter().filter(|source| folders.iter().any(|folder| source.is_in(folder)));
            if !own.any(|source| source.text.lines().any(|line| names(line, &ident))) {
                unused.push(format!("{member}: {name}"));
            }
        }
    }
    let members: Vec<String> = members().iter().flat_map(|member| dependencies_of(member)).collect();
    let table = workspace_dependencies(&read("Cargo.toml"));
    unused
        .extend(table.iter().filter(|name| !members.contains(name)).map(|name| format!("workspace: {name}")));
    assert!(unused.is_empty(), "{unused:#?}");
}

#[test]
fn documents_link_to_files_that_exist() {
    let mut missing = vec![];
    for (document, text) in documents() {
        let folder = Path::new(&document).parent().expect("a file is in a folder").to_owned();
        let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for target in targets.filter(|target| !target.contains("://") && !target.starts_with('#')) {
            let file = target.split('#').next().unwrap_or(target);
            if !root().join(&folder).join(file).exists() {
                missing.push(format!("{document}: {target}"));
            }
        }
    }
    assert!(missing.is_empty(), "{missing:?}");
}

/// What stands in backquotes and begins like a key is one.
#[test]
fn documents_name_no_key_that_is_not_there() {
    let known: Vec<String> =
        TABLES.iter().flat_map(|table| table.keys().map(|key| table.path(key.name))).collect();
    let is_like_a_key = |text: &str| {
        let Some((table, rest)) = text.split_once('.') else { return false };
        let letters =
            |part: &str| !part.is_empty() && part.bytes().all(|c| c.is_ascii_lowercase() || c == b'_');
        let is_table = !table.is_empty() && TABLES.iter().any(|known| known.name() == table);
        let is_file = [".rs", ".toml", ".log", ".py"].iter().any(|suffix| text.ends_with(suffix));
        is_table && rest.split('.').all(letters) && !is_file
    };
    let mut wrong = vec![];
    for (document, text) in documents() {
        let quoted = text.split('`').skip(1).step_by(2);
        let unknown = quoted.filter(|text| is_like_a_key(text) && !known.iter().any(|key| key == text));
        wrong.extend(unknown.map(|text| format!("{document}: {text}")));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// A file below `folder` as a module, such as `crate::http::head`, and the paths that its code names.
fn paths(source: &Source, folder: &str) -> Option<(String, Vec<String>)> {
    let path = source.path.strip_prefix(folder)?.strip_suffix(".rs")?.replace('/', "::");
    let module = format!("crate{}", path.trim_end_matches("::mod").trim_end_matches("::lib"));
    let parent = module.rsplit_once("::").map_or("", |(parent, _)| parent);
    let text = source.text.replace("pub mod tests {", "mod tests {");
    let code = text.split("\n#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let code =
        code.lines().map(|line| line.split("//").next().unwrap_or_default()).collect::<Vec<_>>().join("\n");
    let is_end = |c: char| !c.is_alphanumeric() && c != '_' && c != ':';
    let (mut paths, mut trees) = (vec![], vec![String::new()]);
    for word in code.split_inclusive(is_end) {
        let name = word.trim_end_matches(is_end);
        let path = match name.split_once("::") {
            _ if trees.last().is_some_and(|tree| !tree.is_empty()) => {
                format!("{}{name}", trees[trees.len() - 1])
            }
            Some(("crate", _)) => name.to_owned(),
            Some(("super", rest)) => format!("{parent}::{rest}"),
            Some(_) => format!("{module}::{name}"),
            None => String::new(),
        };
        if word.ends_with('{') {
            trees.push(if name.ends_with("::") { path } else { String::new() });
            continue;
        }
        if word.ends_with('}') {
            trees.pop();
        }
        if !name.is_empty() {
            paths.push(path);
        }
    }
    Some((module, paths))
}

/// The documents that people read, with their text.
fn documents() -> Vec<(String, String)> {
    let mut documents =
        ["README.md", "ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md", "tuning.md", "deploy/README.md"]
            .map(str::to_owned)
            .to_vec();
    let mut folders = vec!["docs".to_owned(), "examples".to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(root().join(&folder)).expect("a folder of documents").flatten() {
            let path = format!("{folder}/{}", entry.file_name().to_string_lossy());
            if entry.path().is_dir() { folders.push(path) } else { documents.push(path) }
        }
    }
    documents.retain(|document| document.ends_with(".md"));
    documents.into_iter().map(|document| (document.clone(), read(&document))).collect()
}

/// Fails with every place where code holds one of the words that are forbidden in its file.
#[track_caller]
fn forbid(forbidden: impl Fn(&Source) -> Vec<&'static str>) {
    let mut found = vec![];
    for source in sources() {
        let words = forbidden(&source);
        for (number, line) in &source.code {
            for word in words.iter().filter(|word| names(line, word)) {
                found.push(format!("{}:{number}: {word}", source.path));
            }
        }
    }
    assert!(found.is_empty(), "{found:#?}");
}

/// True when `line` holds `word` and not merely as the end of a longer name.
fn names(line: &str, word: &str) -> bool {
    line.match_indices(word).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        !before.is_some_and(|c| c.is_alphanumeric() || c == '_' || c == ':')
    })
}

impl Source {
    fn new(path: String, text: String) -> Self {
        let code = text
            .lines()
            .enumerate()
            .take_while(|(_, line)| !line.starts_with("#[cfg(test)]"))
            .map(|(index, line)| (index + 1, line.split("//").next().unwrap_or_default().to_owned()))
            .collect();
        Self { path, text, code }
    }

    fn is_in(&self, folder: &str) -> bool {
        Path::new(&self.path).starts_with(folder)
    }
}

/// All Rust files of the workspace but those that hold unit tests alone.
fn sources() -> Vec<Source> {
    let mut files = vec![];
    for folder in ["src", "common", "dataplane", "controlplane", "loadgen", "tests", "benches", "fuzz"] {
        collect(&root().join(folder), &mut files);
    }
    assert!(files.len() > 20, "the sources were not found");
    files.sort();
    let relative = |file: &PathBuf| file.strip_prefix(root()).expect("below the root").display().to_string();
    files
        .iter()
        .map(|file| {
            let text = fs::read_to_string(file).expect("a source file is text");
            // A file of unit tests alone has a clock of its own; this file names what it forbids.
            let tests = file.file_stem().is_some_and(|stem| stem == "tests" || stem == "tidy");
            let mut source = Source::new(relative(file), text);
            if tests {
                source.code.clear();
            }
            source
        })
        .collect()
}

fn collect(folder: &Path, files: &mut Vec<PathBuf>) {
    let Ok(entries) = fs::read_dir(folder) else {
        return;
    };
    for entry in entries {
        let path = entry.expect("a folder can be listed").path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if path.is_dir() && !["target", "node_modules", "corpus"].contains(&name) && !name.starts_with('.') {
            collect(&path, files);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
}

/// The folders of the workspace's crates.
fn members() -> Vec<String> {
    let manifest = read("Cargo.toml");
    let list = manifest.split_once("members = [").expect("a list of members").1;
    let list = list.split(']').next().unwrap_or_default();
    list.split('"').skip(1).step_by(2).map(str::to_owned).collect()
}

/// A crate is named like its folder.
fn name_of(member: &str) -> String {
    member.rsplit('/').next().unwrap_or(member).to_owned()
}

/// The names in a crate's own dependency tables.
fn dependencies_of(member: &str) -> Vec<String> {
    table(&read(&format!("{member}/Cargo.toml")), |head| {
        head.ends_with("dependencies]") && !head.starts_with("[workspace")
    })
}

fn workspace_dependencies(manifest: &str) -> Vec<String> {
    table(manifest, |head| head == "[workspace.dependencies]")
}

/// The keys of the tables of a manifest whose head `wanted` accepts.
fn table(manifest: &str, wanted: impl Fn(&str) -> bool) -> Vec<String> {
    let mut inside = false;
    let mut names = vec![];
    for line in manifest.lines() {
        if line.starts_with('[') {
            inside = wanted(line.trim());
        } else if let (true, Some((name, _))) = (inside, line.split_once(['.', ' ', '=']))
            && !name.is_empty()
            && !name.starts_with('#')
        {
            names.push(name.to_owned());
        }
    }
    names
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn read(file: &str) -> String {
    fs::read_to_string(root().join(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}

const FILE_LINES_MAX: usize = 700;
const COLUMNS_MAX: usize = 110;
