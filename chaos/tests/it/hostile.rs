//! Invalid and malicious input: the sender gets an error or is disconnected, and other clients are not affected.

use crate::rig::{Rig, TARGET};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use weir_chaos::load::frames::{
    CONTINUATION, DATA, END_HEADERS, HEADERS, INITIAL_WINDOW_SIZE, PING, PREFACE, RST_STREAM,
    SETTINGS, WINDOW_UPDATE, call, call_headers, frame, framed, header, message, setting,
};
use weir_client::{Answer, Call, Client, Mode, Options, Outcome};
use weir_node::limits::PENDING_RESETS_MAX;

const ADMIT: &str = "/weir.v1.AdmissionService/Admit";
const SESSION: &str = "/weir.v1.SessionService/Session";
/// How often each attack is sent, each time over a new connection.
const ROUNDS: usize = 20;
/// Allowed growth of the node's memory over all attacks. They claim far more.
const GROWTH_MAX: u64 = 48 * 1024 * 1024;
/// Timeout for an error or the end of the connection.
const ANSWER_MAX: Duration = Duration::from_secs(12);
/// Longest call of another client meanwhile, on a busy machine.
const SERVED_MAX: Duration = Duration::from_secs(3);

/// The expected end of an attack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// The node closes the connection.
    Closed,
    /// The call fails with this gRPC status; the connection stays open.
    Status(&'static str),
}

struct Attack {
    name: &'static str,
    bytes: Vec<u8>,
    end: End,
}

fn after_preface(bytes: &[u8]) -> Vec<u8> {
    [PREFACE, &frame(SETTINGS, 0, 0, &[]), bytes].concat()
}

/// The start of a stream, without its body.
fn opened(path: &str, more: &[(&str, &str)]) -> Vec<u8> {
    frame(HEADERS, END_HEADERS, 1, &call_headers(path, more))
}

fn repeated(times: u32, one: impl Fn(u32) -> Vec<u8>) -> Vec<u8> {
    (0..times).flat_map(one).collect()
}

/// Deeply nested groups, which the schema does not use.
fn nested() -> Vec<u8> {
    let (open, close) = (0x7b, 0x7c);
    [vec![open; 8_000], vec![close; 8_000]].concat()
}

/// Invalid HTTP/2.
fn broken_frames() -> Vec<(&'static str, Vec<u8>)> {
    vec![
        ("noise", (0..=255_u8).cycle().take(65_536).collect()),
        (
            "noise after the first words",
            after_preface(&[0xa5; 65_536]),
        ),
        (
            "a frame of 16 MiB",
            after_preface(&framed(0xff_ffff, DATA, 0, 1, &[0; 32_768])),
        ),
        (
            "a body without a stream",
            after_preface(&frame(DATA, 0, 1, &[0; 64])),
        ),
        (
            "a stream of ours",
            after_preface(&frame(HEADERS, END_HEADERS, 2, &call_headers(ADMIT, &[]))),
        ),
        (
            "headers that are none",
            after_preface(&frame(HEADERS, END_HEADERS, 1, &[0xff; 512])),
        ),
        (
            "a ping of the wrong length",
            after_preface(&frame(PING, 0, 0, &[0; 7])),
        ),
        (
            "a setting that cannot be",
            after_preface(&frame(
                SETTINGS,
                0,
                0,
                &setting(INITIAL_WINDOW_SIZE, u32::MAX),
            )),
        ),
    ]
}

/// Calls that are opened and cancelled at once.
fn given_up(calls: u32, headers: &[u8]) -> Vec<u8> {
    repeated(calls, |number| {
        let stream = 2 * number + 1;
        let opened = frame(HEADERS, END_HEADERS, stream, headers);
        let reset = frame(RST_STREAM, 0, stream, &8_u32.to_be_bytes());
        [opened, reset].concat()
    })
}

/// One cancelled call more than may wait for a node. Those that it has looked at no longer count, so all have to
/// arrive at once: in one segment, which on a new loopback connection holds 32 KiB.
fn too_many_given_up() -> Vec<u8> {
    // `POST`, `http` and `/` in HPACK's static table.
    let headers = [0x83, 0x86, 0x84];
    let calls = u32::try_from(PENDING_RESETS_MAX).unwrap() + 1;
    let bytes = after_preface(&given_up(calls, &headers));
    assert!(bytes.len() < 32_000, "{} bytes", bytes.len());
    bytes
}

/// HTTP/2 that exceeds limits.
fn greedy_frames() -> Vec<(&'static str, Vec<u8>)> {
    let long = "x".repeat(120);
    let endless = repeated(20_000, |number| {
        frame(CONTINUATION, 0, 1, &header(&format!("x-{number}"), &long))
    });
    let unfinished = frame(HEADERS, 0, 1, &call_headers(ADMIT, &[]));
    let allowance = repeated(2, |_| {
        frame(WINDOW_UPDATE, 0, 0, &0x7fff_ffff_u32.to_be_bytes())
    });
    vec![
        (
            "headers without an end",
            after_preface(&[unfinished, endless].concat()),
        ),
        ("streams given up at once", too_many_given_up()),
        (
            "more allowed than can be",
            after_preface(&[opened(ADMIT, &[]), allowance].concat()),
        ),
    ]
}

/// Invalid gRPC messages with the expected status: 3 invalid argument, 11 out of range, 12 unimplemented, 13
/// internal.
fn broken_calls() -> Vec<(&'static str, Vec<u8>, &'static str)> {
    let unary = |compressed, length, bytes: &[u8], more: &[(&str, &str)]| {
        after_preface(&call(1, ADMIT, more, &message(compressed, length, bytes)))
    };
    let cut_short = |stream| call(stream, ADMIT, &[], &message(false, 500, &[0x0a; 64]));
    let empty = |path| after_preface(&call(1, path, &[], &message(false, 0, &[])));
    let session = |length, bytes: &[u8]| {
        after_preface(&call(1, SESSION, &[], &message(false, length, bytes)))
    };
    let zip = [("grpc-encoding", "gzip")];
    let nested = nested();
    let nested_length = u32::try_from(nested.len()).unwrap();
    vec![
        (
            "a message of 4 GiB",
            unary(false, u32::MAX, &[0; 64], &[]),
            "11",
        ),
        ("a message cut short", after_preface(&cut_short(1)), "13"),
        (
            // As many calls as may be open at once: a client cancels all of them if a node stalls, and must not
            // lose its connection for that.
            "a thousand calls given up, and a message cut short",
            after_preface(&[given_up(1_000, &call_headers(ADMIT, &[])), cut_short(2_001)].concat()),
            "13",
        ),
        (
            "a name of 4 GiB",
            unary(false, 7, b"\x0a\xff\xff\xff\xff\x0fx", &[]),
            "13",
        ),
        (
            "a message nested 8 000 deep",
            unary(false, nested_length, &nested, &[]),
            "13",
        ),
        (
            "a compressed message",
            unary(true, 64, &[0x1f; 64], &zip),
            "12",
        ),
        (
            "compressed without a word",
            unary(true, 64, &[0x1f; 64], &[]),
            "13",
        ),
        (
            "a service that is not there",
            empty("/weir.v2.Nothing/At"),
            "12",
        ),
        (
            "a service of other nodes",
            empty("/weir.peer.v1.PeerService/Append"),
            "12",
        ),
        ("a session of noise", session(64, &[0xa5; 64]), "13"),
        ("a session of 4 GiB", session(u32::MAX, &[0; 64]), "3"),
    ]
}

fn attacks() -> Vec<Attack> {
    let closed = broken_frames().into_iter().chain(greedy_frames());
    let closed = closed.map(|(name, bytes)| Attack {
        name,
        bytes,
        end: End::Closed,
    });
    let failed = broken_calls()
        .into_iter()
        .map(|(name, bytes, status)| Attack {
            name,
            bytes,
            end: End::Status(status),
        });
    closed.chain(failed).collect()
}

/// Sends an attack; returns the gRPC status, or `None` if the node closed the connection.
async fn send(address: &str, attack: &Attack) -> Option<String> {
    let stream = TcpStream::connect(address).await.unwrap();
    let (mut reader, mut writer) = stream.into_split();
    let bytes = attack.bytes.clone();
    let writing = tokio::spawn(async move {
        // Fails if the node closes the connection early.
        let _sent = writer.write_all(&bytes).await;
        writer
    });
    let mut received = Vec::new();
    let until = Instant::now() + ANSWER_MAX;
    let answer = loop {
        let mut buffer = [0; 4096];
        let left = until.saturating_duration_since(Instant::now());
        let read = timeout(left, reader.read(&mut buffer)).await;
        let read =
            read.unwrap_or_else(|_| panic!("{}: no answer; received {received:?}", attack.name));
        match read {
            Ok(0) | Err(_) => break None,
            Ok(count) => received.extend(buffer.iter().take(count)),
        }
        if let Some(status) = grpc_status(&received) {
            break Some(status);
        }
    };
    drop(writing.await);
    answer
}

/// Finds the gRPC status in the bytes from a node. This needs no full HPACK decoder: tonic writes the header as a
/// new name and its value, with or without Huffman coding.
fn grpc_status(received: &[u8]) -> Option<String> {
    /// `grpc-status` in Huffman coding, with its length.
    const NAME: [u8; 9] = [0x88, 0x9a, 0xca, 0xc8, 0xb2, 0x12, 0x34, 0xda, 0x8f];
    let at = received
        .windows(NAME.len())
        .position(|bytes| bytes == NAME)?;
    let value = received.get(at + NAME.len()..)?;
    let (length, digits) = value.split_first()?;
    let bytes = digits.get(..usize::from(length & 0x7f))?;
    if length & 0x80 == 0 {
        return String::from_utf8(bytes.to_vec()).ok();
    }
    Some(huffman_digits(bytes))
}

/// Decodes Huffman-coded digits: 0 to 2 have five bits, 3 to 9 have six.
fn huffman_digits(bytes: &[u8]) -> String {
    let bits: Vec<u8> = bytes
        .iter()
        .flat_map(|byte| (0..8).rev().map(move |bit| byte >> bit & 1))
        .collect();
    let mut digits = String::new();
    let mut rest = bits.as_slice();
    let number = |bits: &[u8]| {
        bits.iter()
            .fold(0_u32, |number, bit| number << 1 | u32::from(*bit))
    };
    while rest.len() >= 5 {
        let five = number(&rest[..5]);
        if five <= 2 {
            digits.push(char::from_digit(five, 10).unwrap());
            rest = &rest[5..];
        } else if rest.len() >= 6 && (25..=31).contains(&number(&rest[..6])) {
            digits.push(char::from_digit(number(&rest[..6]) - 22, 10).unwrap());
            rest = &rest[6..];
        } else {
            break;
        }
    }
    digits
}

/// Another client makes calls all the time; returns their number and the slowest.
async fn others(rig: &Rig, mut stopped: tokio::sync::watch::Receiver<bool>) -> (usize, Duration) {
    // By default a client gives up after half a second, long before the time that is allowed here.
    let options = Options::new(rig.cluster.addresses())
        .mode(Mode::Closed)
        .try_timeout(SERVED_MAX)
        .answer_within(SERVED_MAX);
    let client = Client::new(options).unwrap();
    let (mut calls, mut slowest) = (0, Duration::ZERO);
    while !*stopped.borrow_and_update() {
        let call = Call::new(TARGET, "acme", "interactive")
            .id(format!("other.{calls}"))
            .cost("requests", 1);
        let begun = Instant::now();
        match client.try_admit(&call, None).await.unwrap() {
            Answer::Admitted(guard) => {
                guard.settle(Outcome::Ok, [("requests", 1)]).await.unwrap();
            }
            Answer::Deferred(deferral) => assert!(!deferral.is_local(), "{deferral:?}"),
            Answer::Rejected(rejection) => panic!("{rejection:?}"),
        }
        (calls, slowest) = (calls + 1, slowest.max(begun.elapsed()));
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    (calls, slowest)
}

async fn attack_all(address: &str, rounds: usize) {
    for attack in attacks() {
        for round in 0..rounds {
            let ended = send(address, &attack).await;
            let expected = match attack.end {
                End::Closed => None,
                End::Status(status) => Some(status.to_owned()),
            };
            assert_eq!(ended, expected, "{} in round {round}", attack.name);
        }
    }
}

#[tokio::test]
async fn hostile_input_is_refused_without_harm_to_others() {
    let mut rig = Rig::start(1_000_000, Duration::from_secs(2)).await;
    let leader = rig.cluster.leader(TARGET).await.unwrap();
    let address = rig.cluster.address(leader);
    // The first round fills caches and pools.
    attack_all(&address, 1).await;
    let before = rig.cluster.node(leader).unwrap().resident_bytes().unwrap();
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let attacked = async {
        attack_all(&address, ROUNDS).await;
        stop.send_replace(true);
    };
    let ((), (calls, slowest)) = tokio::join!(attacked, others(&rig, stopped));
    let after = rig.cluster.node(leader).unwrap().resident_bytes().unwrap();
    println!(
        "{calls} calls of another client, the slowest {slowest:?}; {} KiB before, {} KiB after",
        before / 1024,
        after / 1024
    );
    assert!(slowest < SERVED_MAX, "{slowest:?}");
    assert!(after < before + GROWTH_MAX, "{before} -> {after} bytes");
    rig.cluster.wait_until_whole().await.unwrap();
}

#[test]
fn a_status_is_read_from_headers() {
    assert_eq!(huffman_digits(&[0b0000_1000, 0b1011_1111]), "12");
    assert_eq!(huffman_digits(&[0b0110_0111]), "3");
    assert_eq!(huffman_digits(&[0b0000_1011, 0b0011_1111]), "13");
}
