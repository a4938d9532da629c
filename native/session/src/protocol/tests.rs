//! Round trips of random messages, foreign protocols, and malformed input.
#![allow(clippy::unwrap_used)]

use std::fmt::Debug;
use std::io::Cursor;

use quorate_fuzz::{Allowance, fuzz};
use quorate_raft::transport::wire::{Duplex, ReadHalf, WriteHalf};
use serde::de::DeserializeOwned;
use tokio::io::AsyncReadExt;
use tokio::runtime::{Builder, Runtime};

use super::*;
use crate::access::Tokens;
use crate::partitions::Layout;

const LIMIT: usize = 64 << 10;

/// A seeded xorshift.
struct Random(u64);

impl Random {
    /// Of any magnitude, since the encoding has variable length.
    fn number(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 >> (self.0 % 64)
    }

    fn flag(&mut self) -> bool {
        self.number() % 2 == 1
    }

    fn list<T>(&mut self, item: impl Fn(&mut Random) -> T) -> Vec<T> {
        (0..self.number() % 9).map(|_| item(self)).collect()
    }

    fn bytes(&mut self) -> Bytes {
        self.list(|random| random.number() as u8).into()
    }

    fn outcome(&mut self) -> Outcome {
        let code = Code::ALL[self.number() as usize % Code::ALL.len()];
        if self.flag() { Ok(self.bytes()) } else { Err(Failure::new(code, String::from_utf8_lossy(&self.bytes()))) }
    }

    fn subscription(&mut self) -> Subscription {
        let id = self.number();
        let from = self.number();
        Subscription { id, from, exact: self.flag(), progress: self.flag(), key: self.bytes() }
    }

    fn request(&mut self) -> Request {
        let partition = self.number() as u16;
        let id = self.number();
        let body = self.bytes();
        let bodies = self.list(|random| (random.number(), random.bytes()));
        let place = Pipelined { after: self.number(), low_water: self.number() };
        match self.number() % 9 {
            7 => Request::Write(partition, Write::Pipelined(place, Commands { incarnation: id, bodies })),
            8 => Request::Watch(partition, self.list(|random| (random.subscription(), random.flag()))),
            0 => Request::Ping,
            1 => Request::Write(partition, Write::Register),
            2 => Request::Write(partition, Write::Unregister(id)),
            3 => Request::Write(partition, Write::Execute(Commands { incarnation: id, bodies })),
            4 => Request::Read(Query { id, consistency: id as u8, timeout_ms: id as u32, barrier: self.flag(), body }),
            _ => Request::Unwatch(partition, id),
        }
    }

    fn renew(&mut self) -> Renew {
        Renew { partition: self.number() as u16, ttl_ms: self.number(), keys: self.list(Random::bytes) }
    }

    fn renewal_response(&mut self) -> RenewalResponse {
        match self.flag() {
            true => RenewalResponse::Heartbeat,
            false => {
                let renewed = Renewed { began: self.number(), tokens: self.list(Random::number) };
                RenewalResponse::Renewed(self.number() as u16, self.outcome().map(|_| renewed))
            }
        }
    }

    fn response(&mut self) -> Response {
        let partition = self.number() as u16;
        let id = self.number();
        let events = self.list(|random| (random.number(), random.bytes()));
        let executed = self.list(|random| (random.number(), random.number(), random.outcome()));
        match self.number() % 8 {
            7 => Response::Pipelined(partition, id, Ok(Written::Executed(executed))),
            6 => {
                let servers = vec![("a".into(), Advertised::At("a:2".into())), ("b".into(), Advertised::Unknown)];
                Response::Roster(Roster { servers, ancestors: self.list(|random| [random.number() as u8; 16]) })
            }
            0 => Response::Heartbeat(self.flag().then(|| welcome().description)),
            1 => Response::Written(partition, self.outcome().map(|_| Written::Registered(id))),
            2 => Response::Written(partition, Ok(Written::Executed(executed))),
            3 => Response::Read(id, self.flag().then(|| self.outcome())),
            4 => Response::Routes(welcome().routes),
            _ => Response::Changes(partition, Changes { revision: id, covered: self.number(), upto: id, events }),
        }
    }
}

fn welcome() -> Welcome {
    let members = vec![("a".into(), "a:1".into(), true)];
    Welcome {
        server: "a".into(),
        cluster: [7; 16],
        routes: Routes::of(&Layout { replicas: 3, split_keys: vec![b"m".into()], everywhere: vec![b"_".into()] }),
        rights: Tokens::new(0, Vec::new(), &[]).unwrap().authenticate(None, true).unwrap().for_client(),
        machine: None,
        registration_ttl_ms: 600_000,
        revisions: vec![1, 2, 3],
        description: Description { leader: Some("a".into()), term: 4, version: 2, watches_full: false, members },
    }
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_time().build().unwrap()
}

fn halves(reader: ReadHalf, writer: WriteHalf) -> (Inbound, Outbound) {
    open(Duplex { reader, writer, remote: "peer".into() }, LIMIT)
}

fn reading(input: Vec<u8>) -> Inbound {
    halves(Box::new(Cursor::new(input)), Box::new(tokio::io::sink())).0
}

fn encoded<T: Serialize>(messages: &[T]) -> Vec<u8> {
    runtime().block_on(async {
        let (near, mut far) = tokio::io::duplex(1 << 20);
        let mut bytes = Vec::new();
        let (_, mut outbound) = halves(Box::new(tokio::io::empty()), Box::new(near));
        messages.iter().for_each(|message| outbound.push(message).unwrap());
        outbound.flush().await.unwrap();
        drop(outbound);
        far.read_to_end(&mut bytes).await.unwrap();
        bytes
    })
}

/// Sends `messages` and a goodbye through a pipe that passes `chunk` bytes at a time.
async fn round_trip<T: Serialize + DeserializeOwned + PartialEq + Debug>(messages: Vec<T>, chunk: usize) {
    let (near, far) = tokio::io::duplex(chunk);
    let reason = Failure::new(Code::Denied, "Revoked.");
    let (mut inbound, mut outbound) = halves(Box::new(far), Box::new(near));
    messages.iter().for_each(|message| outbound.push(message).unwrap());
    let mut received: Vec<T> = Vec::new();
    let receiving = async {
        loop {
            received.push(inbound.next().await?);
            inbound.drain(&mut received)?;
        }
    };
    let ended: (_, Result<(), Failure>) = tokio::join!(outbound.goodbye(&reason), receiving);
    assert_eq!((ended, received), ((Ok(()), Err(reason)), messages));
}

#[tokio::test]
async fn random_messages_survive_any_fragmentation() {
    for seed in 1..=300 {
        let random = &mut Random(0x9e37_79b9_7f4a_7c15_u64.wrapping_mul(seed as u64));
        round_trip(random.list(Random::request), seed).await;
        round_trip(random.list(Random::response), seed).await;
        round_trip(random.list(Random::renew), seed).await;
        round_trip(random.list(Random::renewal_response), seed).await;
    }
    round_trip(vec![welcome()], 3).await;
}

#[test]
fn a_truncated_message_is_never_delivered() {
    let random = &mut Random(1);
    let runtime = runtime();
    for _ in 0..50 {
        let whole = encoded(&[random.request()]);
        for length in 0..whole.len() {
            let failure = runtime.block_on(reading(whole[..length].to_vec()).next::<Request>()).unwrap_err();
            assert_eq!(failure.code, Code::Unavailable, "{failure} after {:?}", &whole[..length]);
        }
    }
}

#[test]
fn frames_keep_their_layout() {
    let write = Request::Write(2, Write::Execute(Commands { incarnation: 300, bodies: vec![(5, "x".into())] }));
    assert_eq!(encoded(&[write]), [12, 0, 0, 0, 64, 2, 0, 1, 2, 2, 172, 2, 1, 5, 1, b'x']);
    let denied = Response::Read(9, Some(Err(Failure::new(Code::Denied, "x"))));
    assert_eq!(encoded(&[denied]), [10, 0, 0, 0, 64, 2, 0, 2, 9, 1, 1, 19, 1, b'x']);
}

#[tokio::test]
async fn other_protocols_are_named() {
    let cases: [(&[u8], &str); 5] = [
        (b"HTTP/1.1 400 Bad Request\r\n", "an HTTP port"),
        (&[21, 3, 3, 0, 2, 2, 50], "TLS"),
        (&[4, 0, 0, 0, 3, 0, 0, 11], "a Raft port"),
        (&[4, 0, 0, 0, 64, 4, 0, 0], "version 4 is not supported"),
        (b"SSH-2.0-OpenSSH\r\n", "not a Quorate client port"),
    ];
    for (input, expected) in cases {
        let failure = reading(input.to_vec()).next::<Welcome>().await.unwrap_err();
        assert!(failure.code == Code::Refused && failure.message.contains(expected), "{failure:?}");
    }
}

fn fuzz_messages<T: Serialize + DeserializeOwned>(name: &str, messages: &[T], check: impl Fn(T)) {
    let samples: Vec<Vec<u8>> = messages.chunks(4).map(encoded).collect();
    let runtime = runtime();
    let allowed = Allowance { fixed: 256 << 10, per_byte: 128 };
    fuzz(name, &samples, &[], allowed, |input| {
        let mut inbound = reading(input);
        while let Ok(message) = runtime.block_on(inbound.next()) {
            check(message);
        }
    });
}

#[test]
fn fuzz_the_messages_of_a_client() {
    let random = &mut Random(2);
    let token = Some("secret".into());
    let group = Some("orders".into());
    let hello = Hello { name: "app".into(), token, nonce: [1; 16], group, hosted: true, cluster: Some([2; 16]) };
    let openings = [Opening::Main(hello.clone()), Opening::Renewals(hello)];
    fuzz_messages("client opening", &openings.map(|opening| (opening, Options::default())), drop);
    fuzz_messages("client renewals", &[(); 8].map(|()| random.renew()), drop);
    fuzz_messages("client requests", &[(); 40].map(|()| random.request()), drop);
}

#[test]
fn fuzz_the_messages_of_a_gateway() {
    let random = &mut Random(3);
    fuzz_messages("gateway welcome", &[welcome()], |welcome| drop(welcome.rights.check_watch(false, b"key")));
    fuzz_messages("gateway renewals", &[(); 8].map(|()| random.renewal_response()), drop);
    fuzz_messages("gateway responses", &[(); 40].map(|()| random.response()), drop);
}
