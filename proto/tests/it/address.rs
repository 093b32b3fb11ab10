//! What is an address, and that every address can be dialled.

use proptest::prelude::*;
use std::net::{IpAddr, SocketAddr};
use tonic::codegen::http::Uri;
use weir_proto::address::{Address, AddressError, bracketed, is_same, url};

#[test]
fn each_mistake_has_its_reason() {
    use AddressError::*;
    for (text, expected) in [
        ("http://a:1", Scheme),
        ("a", NoPort),
        ("[::1]", NoPort),
        ("a:", Port),
        ("a:65536", Port),
        ("a:1/", Port),
        ("a:00", AnyPort),
        (":7400", NoHost),
        ("a :1", Character(' ')),
        ("$HOST:1", Character('$')),
        ("user@a:1", Character('@')),
        ("::1:7400", Brackets),
        ("fe80::1%eth0:7400", Brackets),
        ("::1", Host),
        ("a:7400:7400", Host),
        ("[::1:7400", Host),
        ("[[::1]]:7400", Host),
        ("[10.0.0.1]:1", Host),
        ("[weir]:1", Host),
        ("[fe80::1%]:1", Host),
        ("weir-0..svc:1", Host),
        (".svc:1", Host),
        ("10.0.0.256:1", Host),
        ("10.0.1:1", Host),
        ("192.168.001.010:1", Host),
        ("224.0.0.1:1", Host),
        ("255.255.255.255:1", Host),
    ] {
        assert_eq!(Address::parse(text), Err(expected), "{text}");
    }
}

#[test]
fn wildcards_and_loopback_are_known_in_every_spelling() {
    for (text, wildcard, loopback) in [
        ("0.0.0.0:1", true, false),
        ("0:1", true, false),
        ("[::]:1", true, false),
        ("[::ffff:0.0.0.0]:1", true, false),
        ("127.1:1", false, true),
        ("[::1]:1", false, true),
        ("LocalHost.:1", false, true),
        ("weir_1.example:7400", false, false),
        ("[fe80::1%2]:1000", false, false),
    ] {
        let address = Address::parse(text).unwrap();
        let found = (address.is_wildcard(), address.is_loopback());
        assert_eq!(found, (wildcard, loopback), "{text}");
    }
}

#[test]
fn spelling_makes_no_other_address() {
    assert!(is_same("Weir.example.:07400", "weir.example:7400"));
    assert!(is_same("[0:0:0:0:0:0:0:1]:1", "[::1]:1"));
    assert!(!is_same("a:1", "a:2") && !is_same("a", "b"));
}

proptest! {
    #[test]
    fn what_is_accepted_is_a_url_with_that_port(
        host in r"\[?[a1:.%_-]{0,7}\]?",
        port in 1..=u16::MAX,
    ) {
        let text = format!("{host}:{port}");
        if Address::parse(&bracketed(&text)).is_ok() {
            let uri: Uri = url(&text).parse().unwrap();
            prop_assert_eq!(uri.port_u16(), Some(port));
        }
    }

    #[test]
    fn brackets_are_added_where_a_template_left_them_out(ip: IpAddr, port in 1..=u16::MAX) {
        let right = SocketAddr::new(ip, port).to_string();
        prop_assert_eq!(bracketed(&format!("{ip}:{port}")).into_owned(), right);
    }
}
