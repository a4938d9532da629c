//! The choice of a protocol version.

use quorate_engine::Code;
use quorate_engine::limits::FRAME_BYTES_MAX;
use quorate_engine::protocol::{self, VERSION, VERSION_MIN, Welcome};

use super::support::{LAYOUTS, run};
use crate::support::fleet::client_address;
use crate::support::network::APP;

#[test]
fn a_server_refuses_an_unknown_version_in_the_nearest_that_it_knows() {
    run(LAYOUTS[0], async |fleet| {
        for (offered, nearest) in [(VERSION + 1, VERSION), (VERSION_MIN - 1, VERSION_MIN)] {
            let connection = fleet.network.wire(APP).connect(&client_address("a")).await.unwrap();
            let (mut inbound, mut outbound) = protocol::open(connection, FRAME_BYTES_MAX);
            outbound.speak(offered);
            outbound.push(&"another hello").unwrap();
            outbound.flush().await.unwrap();
            let refusal = inbound.next::<Welcome>().await.unwrap_err();
            assert_eq!(refusal.code, Code::Refused);
            assert!(refusal.message.contains(&format!("version {offered} is not supported")), "{refusal}");
            assert_eq!(inbound.version(), Some(nearest));
        }
    });
}
