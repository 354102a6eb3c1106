//! Tables that concern the node as a whole: where it runs, what it may hold, how it logs.

use super::cluster::FILE;
use super::cores::Cores;
use super::key::{Table, keys};
use super::kind::{
    Kind::{self, Integer, Power, Size, Text, Time},
    MINUTE, ms,
};
use super::listener::ADDRESS;
use super::table::table;
use super::tls::{ClientCertificates, PEM_FILES, TlsFiles, TlsVersion};
use crate::roles::{Roles, TAG_BYTES_MAX, TAGS_MAX, check_tag};
use base::ids::SHARDS_MAX;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The keys above all tables.
pub(super) const ROOT: &Table = &Table {
    head: "",
    keys: &[keys! {
        /// Folder for the store, the socket between the two planes and the lock files. A relative path starts
        /// at the working directory.
        ///
        /// Relative by default, so a first run needs no special permissions. A service uses
        /// `/var/lib/signalbox`.
        data_dir = "signalbox-data",
            Text("the path of a folder", |path| !path.is_empty() && !path.contains('\0')), Both;
        /// CPUs of the data plane, such as `"0-3,6"`. Each runs one shard: a pinned thread that serves its
        /// share of the sessions. `"auto"` is every CPU that the process may use, up to its cgroup's CPU
        /// quota.
        ///
        /// List the CPUs of one NUMA node, or the same number from each. With a CPU quota, `"auto"` runs one
        /// shard for each whole CPU of the quota, because more threads would throttle each other. These
        /// shards get neighbouring CPUs, chosen from the host name and `data_dir`. On a node without the role
        /// `"clients"`, `"auto"` is one shard.
        cores = "auto", Text("\"auto\" or CPUs from 0 to 1023, such as \"0-3,6\", at most 128", |text| {
            text.parse().is_ok_and(|cores| !matches!(cores, Cores::List(cpus) if cpus.len() > SHARDS_MAX))
        }), Data;
        /// What the node does in its cluster: `"clients"` (it opens listeners), `"storage"` (it holds
        /// replicas of partitions), `"voter"` (it may join the consensus core) and `"bridge"` (it runs
        /// webhooks, services and upstreams). With `[]` it is only a seed.
        ///
        /// A node with neither `"clients"` nor `"bridge"` runs no data plane. See
        /// [Roles and tags](../operating/roles.md).
        roles = ["clients", "storage", "voter", "bridge"], ROLES, Both;
        /// At most 16 labels of this node, such as `["eu", "ssd"]`. A realm can be bound to the nodes that
        /// have a tag.
        tags = [], TAGS, Now;
    }],
    is_example: false,
    text: &["Where the node runs and keeps its data, and what it does."],
};

pub(super) const ROLES: Kind = Kind::List {
    max: Roles::NAMES.len(),
    allowed: "of \"clients\", \"storage\", \"voter\" and \"bridge\"; a seed has []",
    is_valid: |name| Roles::NAMES.contains(&name),
};

const TAGS: Kind = Kind::List {
    max: TAGS_MAX,
    allowed: "tags of 1 to 64 letters, digits, \"-\", \"_\" and \".\"",
    is_valid: |tag| check_tag(tag).is_ok(),
};

const _: () = assert!(TAG_BYTES_MAX == 64 && TAGS_MAX == 16, "the texts of `tags` say so");
const _: () = assert!(SHARDS_MAX == 128, "the text of `cores` says so");

table! {
    /// The control plane.
    "[control]" Control {
        /// CPUs of the control plane, written like `cores`. `"auto"` is the available CPUs that run no shard,
        /// or all of them if every one runs a shard.
        ///
        /// The control plane works in bursts. On a shard's CPU, clients would notice them as latency.
        cpus: Cores = "auto",
            Text("\"auto\" or CPUs from 0 to 1023, such as \"0-3,6\"", |text| text.parse::<Cores>().is_ok()),
            Both;
    }
}

table! {
    /// Memory of the data plane.
    ///
    /// A change applies to what is queued later.
    "[memory]" Memory {
        /// Memory for outgoing queues and partly received messages, divided equally among the shards. A shard
        /// at its limit stops reading from publishers until receivers catch up. Each shard needs at least
        /// `slow_receiver.queue_max` plus `slow_receiver.reply_reserve`.
        ///
        /// A fixed size rather than a share of the machine, so that it does not change with the hardware. The
        /// default holds the full queues of 200 clients. Partly received messages may use half of it.
        max: u64 = "1GiB", Size(16 << 20, 16 << 40), Now;
        /// Allocate each shard's memory on the NUMA node of its CPU.
        ///
        /// A shard touches its own memory only, so local memory is never slower.
        numa: bool = true, Kind::Boolean, Data;
    }
}

table! {
    /// The admin endpoint.
    "[admin]" Admin {
        /// Where `/ping`, `/ready`, `/metrics` and `/status` are served over HTTP. Keep it on loopback, or
        /// where only your monitoring and your administrators reach it.
        address: SocketAddr = "127.0.0.1:18081", ADDRESS, Control;
        /// Allow requests without a token to read the node's state. If they come from this machine, they may
        /// also change realms, the cluster and the configuration. With `false`, only health checks and public
        /// pages such as `/openapi.json` need no token.
        ///
        /// Users, groups, sources, grants and sessions always need a token.
        open: bool = true, Kind::Boolean, Control;
        /// On a loopback `address`: web pages and host names besides localhost that may read without a token,
        /// such as `["https://admin.example"]` behind a proxy; `"*"` is all.
        ///
        /// This stops DNS rebinding: any web page could point its name at this machine and then read the
        /// responses.
        origins: Vec<String> = [], super::listener::ORIGINS, Control;
        /// File with the token that sets the password of the first administrator, 16 to 256 characters. With
        /// `""` the first start writes one to `first-admin.token` in `data_dir`. The environment variable
        /// `SIGNALBOX_FIRST_ADMIN_TOKEN` can give it too.
        first_token_file: PathBuf = "", FILE, Control;
        /// PEM file with the certificate chain for HTTPS; `""`: HTTP. A list works as for listeners.
        ///
        /// The `signalbox` commands trust the certificates in this file, so they need no CA.
        tls_certificate: Vec<PathBuf> = "", PEM_FILES, Now;
        /// PEM file with the private key of the certificate.
        tls_key: Vec<PathBuf> = "", PEM_FILES, Now;
    }
}

impl Admin {
    /// `None`: connections are not encrypted.
    pub fn tls_files(&self) -> Option<TlsFiles<'_>> {
        (!self.tls_certificate.is_empty()).then_some(TlsFiles {
            table: Self::TABLE.name(),
            certificates: &self.tls_certificate,
            keys: &self.tls_key,
            clients: ClientCertificates::Off,
            authorities: Path::new(""),
            revocations: &[],
            version_min: TlsVersion::V12,
        })
    }
}

table! {
    /// The audit log: one JSON line for each administrative change, accepted or refused.
    "[audit]" Audit {
        /// Path of the audit log; `""` is `audit.log` in `data_dir`.
        file: PathBuf = "", FILE, Control;
        /// Rotate the file at this size: it gets the suffix `.1`, and a new file begins.
        size_max: u64 = "16MiB", Size(64 << 10, 16 << 30), Control;
        /// Number of rotated files to keep.
        files_max: u32 = 9, Integer(0, 999), Control;
    }
}

table! {
    /// The io_uring event loop of each shard. Sizes are per shard.
    "[io]" Io {
        /// Entries of the submission queue.
        ///
        /// More sends than this in one turn only cost an extra system call.
        ring_entries: u32 = 4096, Power(64, 32_768), Data;
        /// Receive buffers that all connections share.
        ///
        /// The default equals the number of inputs that a turn handles, so a turn should not run out.
        /// `signalbox_receive_buffers_exhausted_total` counts when it does.
        receive_buffers: u32 = 256, Power(16, 32_768), Data;
        /// Bytes of one receive buffer.
        ///
        /// Large enough to read all that a pipelining publisher has in flight at once. With the defaults, a
        /// shard's buffers take 8 MiB.
        receive_buffer_size: u32 = "32KiB", Size(1 << 10, 1 << 20), Data;
        /// Batches that may wait in the queue from one shard to another.
        ///
        /// A turn sends at most one batch to each shard, so a shard may fall 256 turns behind before its
        /// senders slow down. They also do once a 64th of its share of `memory.max` waits for it.
        mesh_entries: u32 = 256, Integer(2, 65_536), Data;
        /// `SO_SNDBUF` of each connection; 0 leaves the size to the kernel.
        ///
        /// The kernel adapts it to each connection. Set it to bound kernel memory for a million clients.
        send_buffer: u32 = 0, Size(0, 64 << 20), Data;
        /// `signalbox_parks_total` counts the sleeps of a shard that last this long or longer.
        ///
        /// It affects only this metric: a sleeping shard always wakes as soon as input arrives.
        short_wait: Duration = "5ms", Time(ms(0), ms(1_000)), Data;
    }
}

table! {
    /// How often the control plane sends the shards a new routing table (a snapshot).
    "[snapshot]" SnapshotConfig {
        /// Shortest time between two routing tables.
        ///
        /// Routing does not wait for a table, since shards use new subscriptions at once. This only bounds
        /// the work when thousands change in a second.
        min_interval: Duration = "100ms", Time(ms(1), MINUTE), Now;
        /// Number of changed routes that triggers a full new table.
        ///
        /// Shards look up fewer changes than this quickly in an overlay on the current table.
        fold_min: u32 = 4096, Integer(1, 10_000_000), Now;
    }
}

table! {
    /// The log, on standard error.
    "[log]" Log {
        /// The least severe events that are logged.
        ///
        /// `"info"` logs starts, stops and faults, but no individual messages.
        level: String = "info", Kind::Choice(&["error", "warn", "info", "debug", "trace"]), Now;
        /// `"json"` is one object a line with `timestamp` (RFC 3339, UTC), `level`, `target`, `message` and
        /// the fields of the event.
        ///
        /// Errors that occur before the configuration is read are always logged as text.
        json as format: bool = "text", Kind::Choice(&["text", "json"]), Now;
    }
}
