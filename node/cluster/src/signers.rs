//! The members that can act as the certificate authority.

use caxton_metadata::{ControlState, codec::decode_exact};

use super::ca::VOTERS;

/// Whether a member is trusted with what it reports about clients: it belongs to the control group and can open the
/// certificate authority, so it could issue a certificate for any operator.
///
/// SECURITY: a member itself reports whether it can open the authority. A voter gains nothing by a lie, because it can change
/// the access state while it leads. The second of two control nodes has no vote, so it is trusted only in a development
/// cluster, where the keys of the authority are not encrypted.
pub fn is_authority(control: &ControlState, member: &str, is_development: bool) -> bool {
    let group = control.list(VOTERS);
    let is_signer = group
        .iter()
        .any(|(_id, row)| names_signer(&row.bytes, member));
    is_signer && (is_development || group.len() > 2)
}

/// Whether a row `voters/ID` (version, name, whether the node can sign) is that of `member`, and it can sign. Rows of a
/// later version are ignored.
fn names_signer(row: &[u8], member: &str) -> bool {
    let row = decode_exact::<(u8, String, bool)>(row);
    row.is_ok_and(|(version, name, can_sign)| version == 1 && name == member && can_sign)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_control_nodes_that_can_sign_are_authorities() {
        let check = |row: (u8, &str, bool), expected| {
            let bytes = postcard::to_vec(&row).unwrap();
            assert_eq!(names_signer(&bytes, "node-1"), expected, "{row:?}");
        };
        check((1, "node-1", true), true);
        check((1, "node-1", false), false);
        check((1, "node-2", true), false);
        check((2, "node-1", true), false);
        assert!(!names_signer(&[], "node-1"));
    }
}
