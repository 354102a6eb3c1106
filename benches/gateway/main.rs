//! Compares `POST /call` with WebSocket RPC and with nginx as a proxy, in calls per CPU-second of the server.
//!
//! Each has 64 keep-alive connections with one call in flight, and JSON of the same length. The server has
//! one CPU; clients, callee and nginx's backend share another and are not counted.
//!
//! `cargo bench --bench gateway` takes `--rounds N` and `--seconds S`; `SIGNALBOX_BIN` and `LOADGEN_BIN` name
//! other executables. Without `--bench` it runs briefly, as a test that judges no figure.

use benchkit::loads::{Figure, Loadgen, Options, median};
use benchkit::servers::{Cpus, Result, Server, pin};
use codec::transport::{Frame, Framer, Framing, Role, write_message};
use codec::wamp::{Message, Serializer, decode, encode};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use testkit::{Client, Node, Setup, Wire, nginx};

const CONNECTIONS: &str = "64";
/// The length of the load generator's 128 bytes as a JSON string.
const TEXT_BYTES: usize = 178;
const JSON: Serializer = Serializer::Json;

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let is_full = arguments.iter().any(|argument| argument == "--bench");
    let smoke = Options { rounds: 1, seconds: 0.2, only: String::new() };
    let Options { rounds, seconds, .. } = if is_full { Options::parse(&arguments)? } else { smoke };
    if ["wrk", nginx::PROGRAM].iter().any(|program| Command::new(program).arg("-v").output().is_err()) {
        eprintln!("skipped: wrk or nginx is not installed");
        return Ok(());
    }
    let cpus = Cpus::allowed()?;
    let setup = Setup::tables(&format!("[control]\ncpus = \"{}\"", cpus.load));
    let node = Node::with(Setup {
        cores: cpus.server.to_string(),
        binary: benchkit::servers::signalbox().canonicalize()?,
        ..setup
    });
    let (address, pid) = (node.address(Wire::web(JSON)), node.data_pid().ok_or("no data plane")?);
    let (folder, body) = (testkit::tls::Folder::new(), format!("[\"{}\"]", "x".repeat(TEXT_BYTES)));
    let script = folder.write("post.lua", &format!("wrk.method = 'POST'\nwrk.body = '{body}'"));
    let backend = start_nginx(cpus.load, "", &format!("return 200 '{body}';"))?;
    let upstream =
        format!("upstream b {{ server {}; keepalive 128; keepalive_requests 100000000; }}", backend.address);
    let pass = "proxy_pass http://b; proxy_http_version 1.1; proxy_set_header Connection '';";
    let proxy = start_nginx(cpus.server, &upstream, pass)?;
    pin(cpus.load)?;
    let mut callee = Client::join(&node, Wire::raw(JSON));
    callee.register("com.example.echo");
    std::thread::spawn(move || drop(echo(callee.stream())));

    let rpc = ["rpc", "--transport=websocket", "--serializer=json", "--window=1", "--callers", CONNECTIONS];
    let mut figures = [const { Vec::new() }; 3];
    for _ in 0..rounds {
        figures[0].push(wrk(&script, address, pid, seconds)?);
        let report = Loadgen::on(cpus.load).run(&rpc, address, &[format!("--router-pid={pid}")], seconds)?;
        figures[1].push(Figure::PerCpuSecond.of(&report)?);
        figures[2].push(wrk(&script, proxy.address, proxy.child.id(), seconds)?);
    }
    let [gateway, websocket, proxied] = figures.map(|figures| median(&figures));
    println!("{:<16}{gateway:>8.0} calls per CPU-second", "gateway");
    for (name, other, goal) in [("WebSocket RPC", websocket, 0.5), ("nginx as proxy", proxied, 1.0)] {
        let verdict = if is_full && gateway < goal * other { ": MISSED" } else { "" };
        println!(
            "{name:<16}{other:>8.0}; the gateway has {:.2} of it, goal {goal}{verdict}",
            gateway / other
        );
    }
    Ok(())
}

fn start_nginx(cpu: u32, upstream: &str, location: &str) -> Result<Server> {
    pin(cpu)?;
    Server::start("nginx", |folder, at| {
        let server = format!("server {{ listen {at}; location / {{ {location} }} }}");
        Ok(nginx::command(folder, &format!("keepalive_requests 100000000; {upstream} {server}")))
    })
}

/// Requests per CPU-second of the process `pid`.
fn wrk(script: &Path, address: SocketAddr, pid: u32, seconds: f64) -> Result<f64> {
    let before = cpu_seconds(pid)?;
    let mut wrk = Command::new("wrk");
    wrk.args(["-t1", "--timeout=30", "-c", CONNECTIONS, "-d", &seconds.ceil().to_string(), "-s"]).arg(script);
    let report =
        String::from_utf8(wrk.arg(format!("http://{address}/call/com.example.echo")).output()?.stdout)?;
    let is_clean = !report.contains("Non-2xx") && !report.contains("Socket errors");
    let count = report.lines().find_map(|line| line.trim().split_once(" requests in")).filter(|_| is_clean);
    let (requests, _) = count.ok_or_else(|| format!("requests have failed:\n{report}"))?;
    Ok(requests.parse::<f64>()? / (cpu_seconds(pid)? - before))
}

fn cpu_seconds(pid: u32) -> Result<f64> {
    let mut nanos = 0.0;
    for thread in std::fs::read_dir(format!("/proc/{pid}/task"))? {
        let text = std::fs::read_to_string(thread?.path().join("schedstat"))?;
        nanos += text.split(' ').next().unwrap_or_default().parse::<f64>()?;
    }
    Ok(nanos / 1e9)
}

/// Returns the arguments of each call, with one write for each read, as the load generator's callee does.
fn echo(mut stream: &TcpStream) -> Result<()> {
    stream.set_read_timeout(None)?;
    let mut framer = Framer::new(Framing::RawSocket, Role::Client, JSON, 1 << 16);
    let (mut input, mut message, mut output) = (vec![0; 1 << 16], Vec::new(), Vec::new());
    while let read @ 1.. = stream.read(&mut input)? {
        let mut chunk = &mut input[..read];
        output.clear();
        while let Some(frame) = framer.next(&mut chunk)? {
            if let Frame::Message(bytes) = frame
                && let Message::Invocation { request, payload, .. } = decode(JSON, bytes)?
            {
                message.clear();
                encode::yield_(JSON, &mut message, request, &[], payload);
                write_message(Framing::RawSocket, JSON, &message, &mut output);
            }
        }
        stream.write_all(&output)?;
    }
    Ok(())
}
