//! What a request creates is no wider than the request's credential, and ends with it.

use caxton_access::{
    service::Author,
    state::{Access, Creation, CreationKind, Lineage},
};
use caxton_api::codes;
use caxton_capabilities::{PolicyAction, Reason, ResourceId};
use caxton_config::Network;

use crate::{
    call::Call,
    convert::rfc3339_ms,
    permit::RequestedAction,
    problem::{Answer, Failure},
};

impl Call {
    /// The sources and limits that a creation of this request inherits.
    fn inherited(&self) -> Lineage {
        let (in_force, caller) = (self.context.in_force(), &self.caller);
        let key = (caller.basis.key.as_ref()).and_then(|key| in_force.keys.name_of(key));
        let serial = (caller.basis.certificate.as_ref()).and_then(|chain| chain.serial());
        let credentials = (serial
            .map(|serial| CreationKind::Certificate.named(serial))
            .into_iter())
        .chain(key.map(|name| CreationKind::Key.named(name)));
        let operator =
            Some(&caller.key_owner.operator).filter(|name| **name != self.context.owner());
        let mut lineage = in_force.access.inherited(operator, credentials.collect());
        lineage.limit(caller.basis.until_ms);
        lineage
    }

    /// The lineage of a grant: it stays, and the revocation of its source lists it.
    pub(crate) fn lasting_lineage(&self) -> Lineage {
        self.inherited().lasting()
    }

    /// The action that a lasting credential needs: with it the caller could create an operator that outlasts them.
    pub(super) fn lasting_action(&self) -> RequestedAction {
        let own = ResourceId::Operator(self.caller.key_owner.operator.clone());
        RequestedAction::new(PolicyAction::OperatorAdmin, own)
    }

    /// The lineage of a new credential. Call it after the permit of the request.
    pub(crate) async fn lineage(&self, is_lasting: bool) -> Answer<Lineage> {
        if !is_lasting {
            return Ok(self.inherited());
        }
        self.permit_credential(self.lasting_action()).await?;
        Ok(self.lasting_lineage())
    }

    /// Stores the lineage of a credential that is not in the access state.
    ///
    /// SECURITY: the credential is given to the caller only afterwards.
    pub(crate) async fn store_lineage(
        &self,
        creation: Creation,
        lineage: Lineage,
        tidy: impl FnOnce(&mut Access) + Send,
    ) -> Answer<()> {
        if lineage.ends_with.is_empty() && lineage.outlasts.is_empty() {
            return Ok(());
        }
        let (node, operator) = (self.node()?, &self.caller.key_owner.operator);
        let now_ms = node.environment.expiry_ms();
        let change = |access: &mut Access| {
            tidy(access);
            access.set_lineage(creation, lineage, now_ms)
        };
        node.access
            .change(
                Author {
                    operator,
                    force: false,
                },
                change,
            )
            .await?;
        Ok(())
    }
}

/// The seconds for which a new credential is valid: those that are `wanted`, or else `default_s` as far as its source allows.
pub(crate) fn lifetime_s(
    lineage: &Lineage,
    now_ms: u64,
    wanted: Option<u64>,
    default_s: u64,
) -> Answer<u64> {
    let until_ms = lineage.until_ms.unwrap_or(u64::MAX);
    let left_s = until_ms.saturating_sub(now_ms) / 1_000;
    let lifetime_s = wanted.unwrap_or(default_s.min(left_s).max(1));
    if lifetime_s <= left_s {
        return Ok(lifetime_s);
    }
    Err(wider(format!(
        "the credential of this request expires at {}, and cannot create one that is valid longer",
        rfc3339_ms(until_ms)
    )))
}

/// The networks of a new key: those that are `wanted`, or else those of its source.
pub(super) fn networks(lineage: &Lineage, wanted: Vec<String>) -> Answer<Vec<String>> {
    if wanted.is_empty() {
        return Ok(lineage.networks.clone());
    }
    let permitted = Vec::from_iter(
        lineage
            .networks
            .iter()
            .filter_map(|text| text.parse::<Network>().ok()),
    );
    let is_within = |text: &String| {
        let is_in = |inner: Network| {
            permitted
                .iter()
                .any(|outer| outer.bits() <= inner.bits() && outer.contains(inner.address()))
        };
        text.parse().is_ok_and(is_in)
    };
    if lineage.networks.is_empty() || wanted.iter().all(is_within) {
        return Ok(wanted);
    }
    Err(wider(format!(
        "the credential of this request is accepted only from {}, and cannot create one for other networks",
        lineage.networks.join(", ")
    )))
}

fn wider(detail: String) -> Failure {
    Failure::new(codes::FORBIDDEN, detail)
        .remedy("ask for less; or, as an administrator, add --lasting (`lasting` in the API) for one that is independent of your credential")
        .reason(Reason::WiderThanSource)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::convert::words;

    #[test]
    fn default_lifetime_is_shortened_and_a_longer_one_is_refused() {
        let lineage = Lineage {
            until_ms: Some(61_500),
            ..Lineage::default()
        };
        let check = |now_ms, wanted| lifetime_s(&lineage, now_ms, wanted, 3_600).ok();
        assert_eq!(check(1_000, None), Some(60));
        assert_eq!(check(1_000, Some(60)), Some(60));
        assert_eq!(check(1_000, Some(61)), None);
        assert_eq!(check(61_000, None), None);
        assert_eq!(
            lifetime_s(&Lineage::default(), 1_000, None, 3_600).ok(),
            Some(3_600)
        );
    }

    #[test]
    fn networks_are_inherited_or_narrowed() {
        let lineage = Lineage {
            networks: words(&["10.1.0.0/16", "2001:db8::/32"]),
            ..Lineage::default()
        };
        let check = |wanted: &[&str]| networks(&lineage, words(wanted)).ok();
        assert_eq!(check(&[]), Some(lineage.networks.clone()));
        assert_eq!(check(&["10.1.2.0/24"]), Some(words(&["10.1.2.0/24"])));
        for wider in ["10.1.0.0/8", "10.2.0.0/16", "0.0.0.0/0", "::/0"] {
            assert_eq!(check(&["10.1.2.0/24", wider]), None, "{wider}");
        }
    }
}
