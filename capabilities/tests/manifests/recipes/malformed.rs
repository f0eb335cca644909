//! Signed manifests with invalid or non-canonical bytes.

use super::{Made, made, signed};
use crate::manifests::{
    cast::{configured, full, least},
    forge::{Pieces, WORD, counted, limit, text, texts, variable},
};

/// Manifests with one part replaced by invalid or non-canonical bytes, signed with the right key.
pub(super) fn malformed() -> Vec<Made> {
    let many =
        |most: u8, one: &dyn Fn(u8) -> Vec<u8>| counted(&(0..=most).map(one).collect::<Vec<_>>());
    let numbered = |nth: u8| format!("name-{nth:03}");
    let rights: [&[u8]; 3] = [&[3, 2], &[1, 4, 4, b'a', b'c', b'm', b'e'], &[3, 2]];
    let right = |order: &[usize]| {
        counted(
            &order
                .iter()
                .map(|at| rights[*at].to_vec())
                .collect::<Vec<_>>(),
        )
    };
    let value = |name: &str| variable(name, &[0xa5; 32]);
    let rows = [
        ("another version", "magic", b"CXM\x03".to_vec()),
        ("a token's name", "magic", b"CXT\x01".to_vec()),
        (
            "a flag of two",
            "domain",
            [vec![2], text("acme.example")].concat(),
        ),
        ("a trust domain of nothing", "domain", vec![1, 0]),
        (
            "a trust domain in capitals",
            "domain",
            [vec![1], text("Acme")].concat(),
        ),
        ("a tenant of two letters", "tenant", text("ac")),
        ("a name in capitals", "agent", text("Billing")),
        ("a name that is no text", "agent", vec![3, 0xff, 0xfe, 0xfd]),
        ("number zero", "number", vec![0; 8]),
        (
            "signed in the year 10000",
            "signed at",
            253_402_300_800_u64.to_be_bytes().to_vec(),
        ),
        (
            "limits out of order",
            "limits",
            counted(&[limit("wall", 1), limit("cpu", 1)]),
        ),
        (
            "a limit twice",
            "limits",
            counted(&[limit("cpu", 1), limit("cpu", 2)]),
        ),
        (
            "a limit with a hyphen",
            "limits",
            counted(&[limit("cpu-ms", 1)]),
        ),
        ("a limit without a name", "limits", counted(&[limit("", 1)])),
        (
            "65 limits",
            "limits",
            many(64, &|nth| limit(&format!("l{nth:03}"), 1)),
        ),
        ("imports out of order", "imports", texts(&["bbb", "aaa"])),
        ("an import twice", "imports", texts(&["aaa", "aaa"])),
        ("an import with a space", "imports", texts(&["a b"])),
        ("an import of nothing", "imports", texts(&[""])),
        (
            "an import of 129 bytes",
            "imports",
            texts(&[&"a".repeat(129)]),
        ),
        (
            "65 imports",
            "imports",
            many(64, &|nth| text(&numbered(nth))),
        ),
        (
            "protocols out of order",
            "protocols",
            texts(&["bbb", "aaa"]),
        ),
        ("a protocol in capitals", "protocols", texts(&["Request"])),
        (
            "17 protocols",
            "protocols",
            many(16, &|nth| text(&numbered(nth))),
        ),
        ("services out of order", "services", texts(&["bbb", "aaa"])),
        ("a service twice", "services", texts(&["aaa", "aaa"])),
        ("a service of two letters", "services", texts(&["aa"])),
        (
            "65 services",
            "services",
            many(64, &|nth| text(&numbered(nth))),
        ),
        ("rights out of order", "rights", right(&[0, 1])),
        ("a right twice", "rights", right(&[0, 2])),
        ("an action of zero", "rights", vec![1, 0, 2]),
        ("an action of ten", "rights", vec![1, 10, 2]),
        ("a pattern of eight", "rights", vec![1, 1, 8]),
        (
            "33 rights",
            "rights",
            many(32, &|nth| [vec![1, 4], text(&numbered(nth))].concat()),
        ),
        ("version 2 without an environment", "environment", vec![0]),
        (
            "variables out of order",
            "environment",
            counted(&[value("CITY"), value("AREA")]),
        ),
        (
            "a variable twice",
            "environment",
            counted(&[value("CITY"), value("CITY")]),
        ),
        (
            "a variable with a hyphen",
            "environment",
            counted(&[value("LOG-LEVEL")]),
        ),
        (
            "a variable that begins with a digit",
            "environment",
            counted(&[value("1A")]),
        ),
        (
            "a variable without a name",
            "environment",
            counted(&[value("")]),
        ),
        (
            "65 variables",
            "environment",
            many(64, &|nth| value(&format!("V{nth:03}"))),
        ),
    ];
    let mut all: Vec<_> = rows
        .map(|(name, piece, bytes)| {
            let contents = if piece == "environment" {
                configured()
            } else {
                full()
            };
            let mut pieces = Pieces::of(&contents, 1);
            pieces.set(piece, bytes);
            pieces.sign(1, WORD);
            made(name, pieces.bytes(), "refused: malformed")
        })
        .into();
    let mut pieces = Pieces::of(&configured(), 1);
    pieces.set("magic", b"CXM\x01".to_vec());
    pieces.sign(1, WORD);
    all.push(made(
        "an environment in version 1",
        pieces.bytes(),
        "refused: malformed",
    ));
    let whole = signed(least(), 1);
    let cut = whole[..whole.len() - 1].to_vec();
    all.push(made("a byte too few", cut, "refused: malformed"));
    let longer = [whole.as_slice(), &[0]].concat();
    all.push(made("a byte too many", longer, "refused: malformed"));
    all.push(made("nothing at all", Vec::new(), "refused: malformed"));
    all
}
