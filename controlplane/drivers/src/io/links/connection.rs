//! One connection: moves bytes between its socket and its [`Link`].

use crate::io::links::{LinkEvent, Links, Report, Shared, Stopping, SwimPacket, lock};
use crate::io::timer::sleep_until;
use base::ids::NodeId;
use bytes::Bytes;
use cluster::links::detours::Received;
use cluster::links::link::{End, Event};
use cluster::links::table::ConnectionId;
use cluster::links::{Channel, DownReason, Link, Refusal};
use local::clock::wall_us;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use tracing::debug;

/// A link, and the signal that wakes its writer.
pub struct Cell {
    pub link: Mutex<Link>,
    pub wake: Notify,
}

/// The manager's order to a connection. A closed channel means close.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Order {
    Wait,
    Go,
    Refuse(Refusal, String),
    Close,
}

pub struct Connection {
    pub id: ConnectionId,
    pub cell: Arc<Cell>,
    pub address: SocketAddr,
    pub order: watch::Receiver<Order>,
    pub shared: Arc<Shared>,
}

impl Connection {
    /// Ends with a report.
    pub async fn run(self, mut stream: TcpStream) {
        // Without Nagle's algorithm small frames are sent immediately.
        let _ = stream.set_nodelay(true);
        let (mut reader, mut writer) = stream.split();
        let end = tokio::select! {
            end = self.read(&mut reader) => end,
            end = self.write(&mut writer) => end,
            end = self.ordered() => end,
        };
        debug!(address = %self.address, ?end, "a connection of a node ended");
        self.send_closing_notice(&mut stream).await;
        drop(stream);
        let _ = self.shared.report.send(Report::Closed { connection: self.id, end }).await;
    }

    /// Waits for the manager's order to close.
    async fn ordered(&self) -> End {
        let mut order = self.order.clone();
        match order.wait_for(|order| matches!(order, Order::Refuse(..) | Order::Close)).await.as_deref() {
            Ok(Order::Refuse(reason, detail)) => {
                lock(&self.cell.link).refuse(*reason);
                End::Refused { reason: *reason, detail: detail.clone() }
            }
            _ => End::Down(DownReason::Asked),
        }
    }

    async fn read(&self, reader: &mut ReadHalf<'_>) -> End {
        let mut buffer = vec![];
        let mut peer = None;
        loop {
            // Reads are short until the peer is authenticated.
            let bytes_max = lock(&self.cell.link).read_bytes_max();
            buffer.resize(bytes_max.max(buffer.len()), 0);
            let bytes = match reader.read(&mut buffer[..bytes_max]).await {
                Ok(0) => return End::Down(DownReason::Closed),
                Ok(bytes) => bytes,
                Err(error) => {
                    debug!(%error, "reading from a node");
                    return End::Down(DownReason::Failed);
                }
            };
            if let Err(end) = self.receive(&buffer[..bytes], &mut peer).await {
                return end;
            }
        }
    }

    /// Passes bytes to the link, and its events on.
    async fn receive(&self, bytes: &[u8], peer: &mut Option<NodeId>) -> Result<(), End> {
        let gone = || End::Down(DownReason::Asked);
        lock(&self.cell.link).receive(Instant::now(), bytes)?;
        loop {
            let event = lock(&self.cell.link).poll(Instant::now());
            // Input may have produced output.
            self.cell.wake.notify_one();
            match event? {
                None => return Ok(()),
                Some(Event::Hello(hello)) => {
                    *peer = Some(hello.node);
                    let report = Report::Hello { connection: self.id, hello };
                    self.shared.report.send(report).await.map_err(|_| gone())?;
                    let mut order = self.order.clone();
                    self.without_reading(order.wait_for(|order| *order == Order::Go))
                        .await
                        .map_err(|_| gone())?;
                }
                Some(Event::Frame(channel, body)) => {
                    let node = peer.expect("the hello comes before any frame");
                    self.frame(node, channel, body).await.map_err(|_| gone())?;
                }
            }
        }
    }

    async fn frame(&self, node: NodeId, channel: Channel, body: Bytes) -> Result<(), Stopping> {
        let counts = &self.shared.counts.channels[channel.index()];
        counts.frames_in.fetch_add(1, Relaxed);
        counts.bytes_in.fetch_add(body.len() as u64, Relaxed);
        match channel {
            Channel::Swim => {
                // As in a socket whose buffer is full.
                if self.shared.swim.try_send(SwimPacket { node, from: self.address, packet: body }).is_err() {
                    counts.full_in.fetch_add(1, Relaxed);
                }
            }
            Channel::Detour => {
                let received = lock(&self.shared.detours).receive(Instant::now(), node, &body);
                match received {
                    Received::Send(to, frame) => _ = Links(Arc::clone(&self.shared)).send(to, channel, frame),
                    Received::Deliver(node, channel, body) => self.deliver(node, channel, body).await?,
                    Received::Nothing => {}
                }
            }
            _ => self.deliver(node, channel, body).await?,
        }
        Ok(())
    }

    async fn deliver(&self, node: NodeId, channel: Channel, body: Bytes) -> Result<(), Stopping> {
        let Err(refused) = self.shared.events.try_send(LinkEvent::Frame { node, channel, body }) else {
            return Ok(());
        };
        self.without_reading(self.shared.events.send(refused.into_inner())).await
    }

    /// Waits without reading, and tells the link so.
    async fn without_reading<T>(&self, wait: impl Future<Output = T>) -> T {
        lock(&self.cell.link).set_reading_paused(Instant::now(), true);
        let result = wait.await;
        lock(&self.cell.link).set_reading_paused(Instant::now(), false);
        result
    }

    async fn write(&self, writer: &mut WriteHalf<'_>) -> End {
        let mut out = vec![];
        let mut written = 0;
        loop {
            let deadline = {
                let (mut link, now) = (lock(&self.cell.link), Instant::now());
                // Before the output is taken, so that a ping that is due leaves with it.
                if link.deadline().is_some_and(|at| at <= now)
                    && let Err(end) = link.timeout(now)
                {
                    return end;
                }
                if written == out.len() {
                    out.clear();
                    written = 0;
                    link.set_clock(wall_us() / 1_000);
                    link.transmit(&mut out);
                }
                link.deadline()
            };
            tokio::select! {
                wrote = writer.write(&out[written..]), if written < out.len() => match wrote {
                    Ok(bytes) => written += bytes,
                    Err(error) => {
                        debug!(%error, "writing to a node");
                        return End::Down(DownReason::Failed);
                    }
                },
                () = self.cell.wake.notified(), if written == out.len() => {}
                () = sleep_until(deadline) => {}
            }
        }
    }

    /// Sends the closing notice and waits until the peer has read it: closing a socket with unread input
    /// discards its output.
    async fn send_closing_notice(&self, stream: &mut TcpStream) {
        let mut out = vec![];
        lock(&self.cell.link).closing_notice(&mut out);
        if out.is_empty() {
            return;
        }
        let _ = timeout(GOODBYE_MAX, async {
            stream.write_all(&out).await?;
            stream.shutdown().await?;
            let mut rest = [0; 1 << 10];
            for _ in 0..GOODBYE_READS_MAX {
                if stream.read(&mut rest).await? == 0 {
                    break;
                }
            }
            Ok::<_, std::io::Error>(())
        })
        .await;
    }
}

/// How long the peer may take to read the closing notice.
const GOODBYE_MAX: Duration = Duration::from_millis(500);
/// How much of its input is discarded meanwhile, in KiB.
const GOODBYE_READS_MAX: usize = 64;
