//! With a batched subprotocol, `listener.message_max` applies to each message of a batch.

use super::HELLO;
use codec::transport::{FrameKind, Framing, upgrade, write_client_frame};
use codec::wamp::Serializer;
use rig::Rig;
use serde_json::json;

const WEBSOCKET: usize = 1;

fn batch(messages: &[String]) -> Vec<u8> {
    let (payload, mut frame) = (messages.join("\x1e") + "\x1e", Vec::new());
    write_client_frame(
        Framing::WebSocket,
        Serializer::Json,
        FrameKind::Message,
        payload.as_bytes(),
        [1; 4],
        &mut frame,
    );
    frame
}

#[test]
fn only_the_message_that_is_too_long_is_refused() {
    for chunk_bytes in [700, usize::MAX] {
        let mut rig = Rig::new(1, |config| config.listeners[WEBSOCKET].message_max = 10_000);
        let (link, mut request) = (rig.connect(0, WEBSOCKET).expect("there is room"), Vec::new());
        upgrade::write_request("localhost", "/ws", Serializer::Json, [5; 16], &mut request);
        let request = String::from_utf8(request).expect("text").replace("wamp.2.json", "wamp.2.json.batched");
        rig.receive(link, &[request.into_bytes(), batch(&[HELLO.to_owned()])].concat());
        rig.run();
        rig.links[link].got.clear();
        let publish =
            |n, bytes| json!([16, n, {"acknowledge": true}, "t.a", ["x".repeat(bytes)]]).to_string();
        let stream = [
            batch(&[publish(1, 30_000)]),
            batch(&[publish(2, 9_000), publish(3, 11_000), publish(4, 9_000)]),
            batch(&[publish(5, 1)]),
        ];
        stream.concat().chunks(chunk_bytes).for_each(|chunk| rig.receive(link, chunk));
        rig.run();
        let got = String::from_utf8_lossy(&rig.links[link].got).into_owned();
        let refused = |n| format!("[8,16,{n},{{}},\"wamp.error.payload_size_exceeded\"");
        let expected = [refused(1), "[17,2,".into(), refused(3), "[17,4,".into(), "[17,5,".into()];
        let places = expected.map(|start| got.find(&start));
        assert!(places[0].is_some() && places.is_sorted(), "{got}");
        // The connection ends inside a message.
        rig.receive(link, &batch(&[publish(6, 9_000), publish(7, 9_000)])[..15_000]);
        rig.check_empty();
    }
}
