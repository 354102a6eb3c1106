//! An HTTP server on loopback that records its requests.

use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::thread;
use testkit::eventually;

pub struct Server {
    pub port: u16,
    pub url: String,
    seen: Arc<Mutex<Vec<Seen>>>,
}

#[derive(Clone, Debug)]
pub struct Seen {
    pub connection: usize,
    pub method: String,
    pub target: String,
    pub headers: BTreeMap<String, String>,
    pub body: String,
    /// The body, which need not be text.
    pub bytes: Vec<u8>,
}

pub enum Act {
    /// Status, header lines and body.
    Answer(u16, String, String),
    /// Header lines and body of a 200, which need not be text.
    Bytes(&'static [u8], Vec<u8>),
    /// These bytes; then the connection ends, without the last record of TLS.
    Last(&'static str),
    Hang,
    Close,
}

pub fn answer(status: u16, body: &str) -> Act {
    Act::Answer(status, "content-type: application/json\r\n".into(), body.into())
}

/// The last segment of the path says how to answer.
pub fn by_path(seen: &Seen) -> Act {
    match seen.target.rsplit('/').next().unwrap() {
        "hang" => Act::Hang,
        "close" => Act::Close,
        "long" => answer(200, &"1".repeat(5_000)),
        other => answer(other.parse().unwrap_or(200), r#"{"n":1}"#),
    }
}

impl Seen {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap()
    }
}

impl Server {
    pub fn start(act: impl Fn(&Seen) -> Act + Send + Sync + 'static) -> Self {
        Self::with(None, act)
    }

    pub fn with(tls: Option<Arc<ServerConfig>>, act: impl Fn(&Seen) -> Act + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let seen = Arc::new(Mutex::new(Vec::new()));
        let record = Arc::clone(&seen);
        let act = Arc::new(move |request: Seen| {
            let act = act(&request);
            record.lock().unwrap().push(request);
            act
        });
        thread::spawn(move || {
            for (number, stream) in listener.incoming().map_while(Result::ok).enumerate() {
                let (act, tls) = (Arc::clone(&act), tls.clone());
                thread::spawn(move || match tls {
                    Some(tls) => {
                        serve(StreamOwned::new(ServerConnection::new(tls).ok()?, stream), number, &*act)
                    }
                    None => serve(stream, number, &*act),
                });
            }
        });
        Self { port, url: format!("http://127.0.0.1:{port}"), seen }
    }

    /// The requests since the last call, as soon as there are at least so many.
    pub fn take(&self, count: usize) -> Vec<Seen> {
        eventually("requests arrive", || {
            let mut seen = self.seen.lock().unwrap();
            (seen.len() >= count).then(|| std::mem::take(&mut *seen))
        })
    }
}

fn serve(stream: impl Read + Write, connection: usize, act: &impl Fn(Seen) -> Act) -> Option<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let head: Vec<_> =
            (&mut stream).lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
        let mut words = head.first()?.split(' ').map(str::to_owned);
        let pairs = head[1..].iter().filter_map(|line| line.split_once(": "));
        let headers: BTreeMap<_, _> =
            pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let length = headers.get("content-length").map_or(0, |length| length.parse().unwrap());
        let mut bytes = Vec::new();
        (&mut stream).take(length).read_to_end(&mut bytes).ok()?;
        let body = String::from_utf8_lossy(&bytes).into_owned();
        match act(Seen { connection, method: words.next()?, target: words.next()?, headers, body, bytes }) {
            Act::Answer(status, lines, body) => {
                let text =
                    format!("HTTP/1.1 {status} X\r\n{lines}content-length: {}\r\n\r\n{body}", body.len());
                stream.get_mut().write_all(text.as_bytes()).ok()?;
            }
            Act::Bytes(lines, body) => {
                let start = format!("HTTP/1.1 200 X\r\ncontent-length: {}\r\n", body.len());
                stream.get_mut().write_all(&[start.as_bytes(), lines, b"\r\n", &body].concat()).ok()?;
            }
            Act::Last(text) => return stream.get_mut().write_all(text.as_bytes()).ok(),
            Act::Hang => {}
            Act::Close => return None,
        }
    }
}
