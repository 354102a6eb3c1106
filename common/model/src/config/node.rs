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
use base::ids::SHARDS_MAX;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The keys above all tables.
pub(super) const ROOT: &Table = &Table {
    head: "",
    keys: &[keys! {
        /// Folder of the store, the link between the two processes and the lock files. A relative path is
        /// relative to the working directory.
        ///
        /// Relative by default, so a first run needs no rights. A service uses `/var/lib/signalbox`.
        data_dir = "signalbox-data",
            Text("the path of a folder", |path| !path.is_empty() && !path.contains('\0')), Both;
        /// CPUs of the data plane: a thread is pinned to each, with a shard of the sessions. `"auto"` is
        /// every CPU the process may run on, or as many as the CPU quota of its cgroup allows; else a list
        /// such as `"0-3,6"`.
        ///
        /// List the CPUs of one NUMA node, or as many of each. With a quota there are as many shards as whole
        /// CPUs it is worth, because threads that share a quota halt each other; they get neighbouring CPUs,
        /// chosen by the names of the machine and of `data_dir`.
        cores = "auto", Text("\"auto\" or CPUs from 0 to 1023, such as \"0-3,6\", at most 128", |text| {
            text.parse().is_ok_and(|cores| !matches!(cores, Cores::List(cpus) if cpus.len() > SHARDS_MAX))
        }), Data;
    }],
    is_example: false,
    text: &["Where the node runs and keeps its data."],
};

const _: () = assert!(SHARDS_MAX == 128, "the text of `cores` says so");

table! {
    /// The control plane.
    "[control]" Control {
        /// CPUs of the control plane, written like `cores`. `"auto"` is those the process may use that no
        /// shard is pinned to, or all of them if none is left.
        ///
        /// Its work comes in bursts, which clients would notice as latency on the CPU of a shard.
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
        /// Bytes the data plane may hold in queues to clients and in incomplete messages, an equal part for
        /// each shard. A shard at its bound stops reading from publishers until receivers catch up. At least
        /// `slow_receiver.queue_max` and `slow_receiver.reply_reserve` together for each shard.
        ///
        /// A fixed size rather than a share of the machine, so that it does not change with the hardware. The
        /// default holds 200 clients at their full queue. Incomplete messages get half of it.
        max: u64 = "1GiB", Size(16 << 20, 16 << 40), Now;
        /// Allocate each shard's memory on the NUMA node of its core.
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
        /// Requests without a token may read what the node does, and those of this machine may change its
        /// realms, cluster and configuration. With `false`, only `/ping` and `/ready` need no token.
        ///
        /// Users, groups, sources, grants and sessions always need one.
        open: bool = true, Kind::Boolean, Control;
        /// On a loopback `address`: web pages and host names besides localhost that may read without a token,
        /// such as `["https://admin.example"]` behind a proxy; `"*"` is all.
        ///
        /// Any page can have its name resolve to this machine and then read the answers.
        origins: Vec<String> = [], super::listener::ORIGINS, Control;
        /// File with the token that sets the password of the first administrator, 16 to 256 characters. With
        /// `""` the first start writes one to `first-admin.token` in `data_dir`. The environment variable
        /// `SIGNALBOX_FIRST_ADMIN_TOKEN` can give it too.
        first_token_file: PathBuf = "", FILE, Control;
        /// PEM file with the certificate chain for HTTPS; `""`: HTTP. Several as for listeners.
        ///
        /// The commands of `signalbox` trust the certificates of this file, so they need no others.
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
    /// The audit log: a line of JSON for each change that somebody made or tried to make.
    "[audit]" Audit {
        /// `""` is `audit.log` in `data_dir`.
        file: PathBuf = "", FILE, Control;
        /// A file that has reached this size gets `.1` added to its name, and a new one begins.
        size_max: u64 = "16MiB", Size(64 << 10, 16 << 30), Control;
        /// Older files that are kept.
        files_max: u32 = 9, Integer(0, 999), Control;
    }
}

table! {
    /// The loop of each shard; sizes are per shard.
    "[io]" Io {
        /// Entries of the submission queue.
        ///
        /// Sends beyond it in one turn cost one more system call, nothing else.
        ring_entries: u32 = 4096, Power(64, 32_768), Data;
        /// Receive buffers that all connections share.
        ///
        /// As many as a turn takes inputs, so a turn cannot run out of them;
        /// `signalbox_receive_buffers_exhausted_total` counts when one did.
        receive_buffers: u32 = 256, Power(16, 32_768), Data;
        /// Bytes of one receive buffer.
        ///
        /// One receive takes all that a pipelining publisher has under way. The buffers of a shard take 8
        /// MiB.
        receive_buffer_size: u32 = "32KiB", Size(1 << 10, 1 << 20), Data;
        /// Batches that may wait in the queue from one shard to another.
        ///
        /// A turn sends at most one batch to each shard, so a shard may fall 256 turns behind before its
        /// senders slow down.
        mesh_entries: u32 = 256, Integer(2, 65_536), Data;
        /// `SO_SNDBUF` of each connection; 0 leaves the size to the kernel.
        ///
        /// The kernel adapts it to each connection. Set it to bound kernel memory for a million clients.
        send_buffer: u32 = 0, Size(0, 64 << 20), Data;
        /// `signalbox_parks_total` counts the sleeps of a shard that last this long or longer.
        ///
        /// Clients notice nothing of it: a sleeping shard wakes up at once when something arrives.
        short_wait: Duration = "5ms", Time(ms(0), ms(1_000)), Data;
    }
}

table! {
    /// Publication of routing tables to the shards.
    "[snapshot]" SnapshotConfig {
        /// Shortest time between two routing tables.
        ///
        /// Routing does not wait for a table, since shards use new subscriptions at once. This only bounds
        /// the work when thousands change in a second.
        min_interval: Duration = "100ms", Time(ms(1), MINUTE), Now;
        /// Changed routes that cause a whole new table.
        ///
        /// Below it shards search the changes quickly beside the table.
        fold_min: u32 = 4096, Integer(1, 10_000_000), Now;
    }
}

table! {
    /// The log, on standard error.
    "[log]" Log {
        /// The least severe events that are logged.
        ///
        /// `"info"` has starts, stops and faults, and nothing for single messages.
        level: String = "info", Kind::Choice(&["error", "warn", "info", "debug", "trace"]), Now;
        /// `"json"` is one object a line with `timestamp` (RFC 3339, UTC), `level`, `target`, `message` and
        /// the fields of the event.
        ///
        /// Mistakes that are found before the configuration is read are text in any case.
        json as format: bool = "text", Kind::Choice(&["text", "json"]), Now;
    }
}
