//! Arbitrary bytes as a PROXY header, and as the address or name in a ban.
#![no_main]

use base::limits::PROXY_BYTES_MAX;
use codec::transport::proxy;
use libfuzzer_sys::fuzz_target;
use model::security::ban::Subject;

fuzz_target!(|bytes: &[u8]| {
    for kind in ["user", "client_id", "address"] {
        if let Ok(subject) = Subject::parse(kind, &String::from_utf8_lossy(bytes)) {
            assert_eq!(Subject::parse(kind, &subject.value()), Ok(subject), "it is stored as this text");
        }
    }
    match proxy::parse(bytes) {
        Ok(Some((source, header_bytes))) => {
            assert!(header_bytes <= bytes.len().min(PROXY_BYTES_MAX));
            let whole = &bytes[..header_bytes];
            assert_eq!(proxy::parse(whole), Ok(Some((source, header_bytes))), "what follows does not matter");
            for cut in [whole.len() - 1, whole.len() / 2, 0] {
                assert_eq!(proxy::parse(&whole[..cut]), Ok(None), "a part is waited for");
            }
        }
        Ok(None) => assert!(bytes.len() < PROXY_BYTES_MAX),
        Err(_) => {}
    }
});
