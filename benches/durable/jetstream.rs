//! NATS servers with one stream on files that are flushed for each write, and a publisher.

use benchkit::peers::PEERS;
use benchkit::servers::{Result, START_TIME, Server};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

pub struct JetStream {
    connection: BufReader<TcpStream>,
    _servers: Vec<Server>,
}

impl JetStream {
    /// None: there is no `nats-server`.
    pub fn start(replicas: usize) -> Result<Option<Self>> {
        let Some(program) = PEERS.iter().find(|peer| peer.name == "nats").and_then(|peer| peer.find()) else {
            return Ok(None);
        };
        let ports = testkit::cluster::free_ports(replicas);
        let routes: Vec<_> = ports.iter().map(|port| format!("nats://127.0.0.1:{port}")).collect();
        let start = |port: &u16| {
            Server::start("nats", |folder, address| {
                let cluster =
                    format!("cluster {{ name: bench, listen: \"127.0.0.1:{port}\", routes: {routes:?} }}");
                let text = format!(
                    "server_name: n{port}\nlisten: \"{address}\"\n\
                     jetstream {{ store_dir: {folder:?}, sync_interval: always }}\n{}",
                    if replicas > 1 { &cluster } else { "" }
                );
                std::fs::write(folder.join("nats.conf"), text)?;
                let mut command = Command::new(&program);
                command.arg("-c").arg(folder.join("nats.conf"));
                Ok(command)
            })
        };
        let servers = ports.iter().map(start).collect::<Result<Vec<_>>>()?;
        let mut stream = TcpStream::connect(servers[0].address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(Duration::from_secs(10)))?;
        stream.write_all(b"CONNECT {\"verbose\":false}\r\nSUB answers 1\r\n")?;
        let (mut this, began) =
            (Self { connection: BufReader::new(stream), _servers: servers }, Instant::now());
        let create = format!(r#"{{"name":"S","subjects":["t"],"num_replicas":{replicas}}}"#);
        while began.elapsed() < START_TIME {
            this.connection.get_mut().write_all(&request("$JS.API.STREAM.CREATE.S", create.as_bytes()))?;
            if this.answer().is_ok() {
                return Ok(Some(this));
            }
            std::thread::sleep(Duration::from_millis(200));
        }
        Err("JetStream has created no stream".into())
    }

    /// Acknowledged messages a second.
    pub fn publish(&mut self, payload: &[u8], window: usize, seconds: f64) -> Result<f64> {
        let (one, began, mut sent, mut answered) = (request("t", payload), Instant::now(), 0, 0);
        while began.elapsed().as_secs_f64() < seconds || answered < sent {
            if began.elapsed().as_secs_f64() < seconds
                && (self.connection.buffer().is_empty() || answered == sent)
            {
                self.connection.get_mut().write_all(&one.repeat(window - (sent - answered)))?;
                sent = answered + window;
            }
            if answered < sent {
                self.answer()?;
                answered += 1;
            }
        }
        Ok(answered as f64 / began.elapsed().as_secs_f64())
    }

    fn answer(&mut self) -> Result<()> {
        let mut line = String::new();
        while !line.starts_with('{') {
            if line.starts_with("PING") {
                self.connection.get_mut().write_all(b"PONG\r\n")?;
            }
            line.clear();
            if self.connection.read_line(&mut line)? == 0 {
                return Err("the server has closed the connection".into());
            }
        }
        if line.contains("\"error\"") { Err(line.into()) } else { Ok(()) }
    }
}

fn request(subject: &str, payload: &[u8]) -> Vec<u8> {
    [format!("PUB {subject} answers {}\r\n", payload.len()).as_bytes(), payload, b"\r\n"].concat()
}
