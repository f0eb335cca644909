//! Passphrases in files as editors and secret stores save them.

use caxton_pki::SealCost;
use tempfile::TempDir;

use super::{
    super::{CaError, CaFolder, Passphrase, Protection, Terms},
    WORDS, now, phrase,
};

fn under(passphrase: &[u8]) -> Protection {
    let cost = SealCost::try_new(8 * 1024, 1, 1).unwrap();
    Protection::Sealed(saved(passphrase), cost)
}

/// A passphrase read from a file with these bytes.
fn saved(bytes: &[u8]) -> Passphrase {
    Passphrase::read(bytes, "a test").unwrap()
}

fn utf16(text: &str) -> Vec<u8> {
    let units = text.encode_utf16().flat_map(u16::to_le_bytes);
    [0xff, 0xfe].into_iter().chain(units).collect()
}

#[test]
fn passphrase_does_not_depend_on_the_encoding_of_its_file() {
    let marked = format!("\u{feff}{WORDS}\r\n");
    for bytes in [marked.as_bytes(), &utf16(&format!("{WORDS}\r\n"))] {
        assert_eq!(saved(bytes).expose(), WORDS.as_bytes());
    }
}

#[test]
fn ca_keys_encrypted_with_a_byte_order_mark_still_open() {
    let root = TempDir::new().unwrap();
    let folder = root.path().join("ca");
    let marked = format!("\u{feff}{WORDS}");
    // Twice, because the first mark is no longer part of a passphrase.
    let sealed = under(format!("\u{feff}{marked}").as_bytes());
    drop(CaFolder::create(&folder, "test.example", sealed, Terms::default(), now()).unwrap());
    for file in [format!("{marked}\r\n"), WORDS.to_owned()] {
        let opened = CaFolder::open(&folder, Some(saved(file.as_bytes()))).unwrap();
        assert!(opened.passphrase_note().unwrap().contains("keep that file"));
    }
    let wrong = CaFolder::open(&folder, Some(phrase("some other words"))).unwrap_err();
    assert!(matches!(wrong, CaError::OpenKey { .. }), "{wrong}");
}

#[test]
fn one_derivation_opens_all_keys_of_an_authority() {
    let root = TempDir::new().unwrap();
    let folder = root.path().join("ca");
    let sealed = under(WORDS.as_bytes());
    drop(CaFolder::create(&folder, "test.example", sealed, Terms::default(), now()).unwrap());
    let passphrase = saved(WORDS.as_bytes());
    for _ in 0..2 {
        drop(CaFolder::open(&folder, Some(passphrase.share())).unwrap());
        assert_eq!(passphrase.derivations().count(), 1);
    }
    let wrong = CaFolder::open(&folder, Some(phrase("some other words"))).unwrap_err();
    assert!(matches!(wrong, CaError::OpenKey { .. }), "{wrong}");
}

#[test]
fn new_keys_reject_a_passphrase_of_unknown_encoding() {
    let create = |bytes: &[u8]| {
        let root = TempDir::new().unwrap();
        let made = CaFolder::create(
            &root.path().join("ca"),
            "test.example",
            under(bytes),
            Terms::default(),
            now(),
        );
        made.map(drop)
    };
    let unmarked: Vec<u8> = utf16(WORDS).split_off(2);
    let short = "\u{feff}short pass".as_bytes();
    for bytes in [b"gr\xfcn wie das Gras im Mai".as_slice(), &unmarked, short] {
        let refused = create(bytes).unwrap_err();
        assert!(
            matches!(refused, CaError::PassphraseUnclear(_)),
            "{refused}"
        );
    }
    let random: Vec<u8> = (0..32).map(|at: u8| at.wrapping_mul(151) ^ 0x9d).collect();
    create(&random).unwrap();
}
