//! MQTT without IO: packets, names, and clients of shards.

mod fuzzed;
mod names;
mod packets;
mod pipes;
mod retained;
mod samples;
mod series;
mod shared;
