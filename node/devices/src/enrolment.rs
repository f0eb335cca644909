//! Enrols devices, renews their certificates and unenrols them. Any gateway takes the request; the node with the CA performs it.
//!
//! An enrolment has three steps: it claims the name and uses the token in one transaction, creates the agent, and completes its row
//! with a certificate. After an interruption the same key continues it without using the token again.

mod addresses;
mod agents;

use std::{net::SocketAddr, time::Duration};

use caxton_actors::ports::unix_ms;
use caxton_audit::{Ending, EventType};
use caxton_capabilities::{Address, Name, PrincipalId};
use caxton_metadata::Change;
use caxton_pki::{CertificateRequest, CertificateSummary, Role, SpiffeId, pem};
use caxton_remote::{
    gateway::EnrollRequest,
    protocol::{EnrollAnswer, EnrollIntent, EnrollToken, RefusalKind},
};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    AgentSettings, Devices, DevicesError, Enrolment, TokenRow, TokenTerms,
    calls::Call,
    rows::{self, LAST_ADDRESS, TOKENS, enrolment_name},
};

/// How long a gateway waits for a row that the leader may just have written.
const ROW_DELAY: Duration = Duration::from_millis(300);
/// How long a request waits for an election, and for its answer.
const LEADER_TIMEOUT: Duration = Duration::from_secs(8);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(40);
const RETRY: Duration = Duration::from_millis(100);

type Answer<T> = Result<T, EnrollAnswer>;

fn unavailable(error: impl ToString) -> EnrollAnswer {
    RefusalKind::Unavailable.because(error)
}

const fn is_unavailable<T>(answer: &Answer<T>) -> bool {
    matches!(
        answer,
        Err(EnrollAnswer::Refused {
            kind: RefusalKind::Unavailable,
            ..
        })
    )
}

fn name_taken(agent: &Address) -> EnrollAnswer {
    RefusalKind::NameTaken.because(format!(
        "agent `{agent}` exists: choose another name, or, if it is a remote agent whose key you replace, ask for a token with `--agent {}`",
        agent.agent
    ))
}

/// Repeats an attempt while no node can perform it.
async fn patiently<T, F: Future<Output = Answer<T>>>(attempt: impl Fn() -> F) -> Answer<T> {
    let deadline = Instant::now() + LEADER_TIMEOUT;
    loop {
        let answer = attempt().await;
        if !is_unavailable(&answer) || Instant::now() >= deadline {
            return answer;
        }
        sleep(RETRY).await;
    }
}

impl Devices {
    /// The keys of all remote agents, by `TENANT/AGENT`.
    #[must_use]
    pub fn enrolments(&self) -> Vec<(String, Enrolment)> {
        let mut all = rows::list::<Enrolment>(self.control(), rows::ENROLMENTS);
        all.retain(|(_, enrolment)| enrolment.agent.is_some());
        all
    }

    /// The enrolment of an agent that exists.
    #[must_use]
    pub fn enrolment(&self, agent: &Address) -> Option<Enrolment> {
        let (row, _) = rows::read::<Enrolment>(self.control(), enrolment_name(agent));
        row.filter(|row| row.agent.is_some() && row.agent == self.agent_id(agent))
    }

    /// Forgets an agent's key and revokes the tokens that name it, on the leader. Returns whether it had one.
    pub async fn forget_key(&self, agent: &Address) -> Result<bool, DevicesError> {
        let (_one, name) = (self.changing.lock().await, enrolment_name(agent));
        let has_key = self.control().get(&name).is_some();
        // SECURITY: a token for this agent may be on the device that has lost its key.
        let is_own = |row: &TokenRow| {
            row.terms.tenant == agent.tenant
                && row.terms.agent.as_ref() == Some(&agent.agent)
                && row.uses < row.terms.uses_max
        };
        let tokens = self.tokens().into_iter().filter(|(_, row)| is_own(row));
        let revoked = tokens.map(|(id, row)| {
            (
                format!("{TOKENS}{id}"),
                rows::encode(&TokenRow {
                    is_revoked: true,
                    ..row
                }),
            )
        });
        if has_key {
            self.control()
                .commit(Change {
                    conditions: Vec::new(),
                    writes: revoked.chain([(name, None)]).collect(),
                })
                .await?;
        }
        Ok(has_key)
    }

    /// Answers a device, on its gateway.
    pub(crate) async fn request_enrolment(&self, request: EnrollRequest) -> EnrollAnswer {
        let answer = async {
            // SECURITY: a stranger's request does not reach the leader.
            self.caught_up(|| self.screen(&request), Result::is_ok)
                .await?;
            let call = Call::Enroll {
                intent: request.intent.clone(),
                request: request.request.clone(),
                address: request.address,
            };
            patiently(|| async {
                let leader = self
                    .parts
                    .cluster
                    .leader()
                    .and_then(|leader| leader.parse().ok());
                let leader = leader.ok_or_else(|| {
                    unavailable("the gateway cannot reach a majority of its cluster")
                })?;
                self.call::<Answer<EnrollAnswer>>(&leader, &call, ANSWER_TIMEOUT)
                    .await
                    .map_err(unavailable)?
            })
            .await
        };
        answer.await.unwrap_or_else(|refusal| {
            // A device stops for good if it is not enrolled, and rows without a leader can be old.
            let is_sure = self.control().has_caught_up() && self.parts.cluster.leader().is_some();
            let refusal = if is_sure {
                refusal
            } else {
                unavailable("the gateway cannot reach a majority of its cluster")
            };
            self.audit_refused_enrolment(&request, &refusal);
            refusal
        })
    }

    /// The result of `check` once it `is_final`, or after the rows have had the time to arrive.
    pub(crate) async fn caught_up<T>(
        &self,
        check: impl Fn() -> T,
        is_final: impl Fn(&T) -> bool,
    ) -> T {
        let mut revision = self.control().revision();
        let _late = timeout(ROW_DELAY, async {
            while !is_final(&check()) && revision.changed().await.is_ok() {}
        })
        .await;
        check()
    }

    /// The checks that need only this node's rows.
    fn screen(&self, request: &EnrollRequest) -> Answer<()> {
        match &request.intent {
            EnrollIntent::Enroll { token, .. } => self.token(token).map(drop),
            EnrollIntent::Renew { agent } | EnrollIntent::Unenroll { agent } => {
                self.holder(agent, &request.key).map(drop)
            }
        }
    }

    /// The id and the row of a token whose secret is right.
    fn token(&self, text: &str) -> Answer<(String, TokenRow, (String, u64))> {
        let token: EnrollToken = text
            .parse()
            .map_err(|error| RefusalKind::TokenInvalid.because(error))?;
        let (row, unchanged) = rows::read(self.control(), format!("{TOKENS}{}", token.id()));
        Ok((token.id(), TokenRow::of(row, &token)?, unchanged))
    }

    /// The enrolment of an agent, if this is its key and it is not revoked.
    fn holder(&self, agent: &Address, key: &[u8; 32]) -> Answer<Enrolment> {
        let row = self.enrolment(agent).filter(|row| row.key == *key);
        let row = row.ok_or_else(|| {
            RefusalKind::NotEnrolled.because(crate::authorize::not_enrolled(agent))
        })?;
        self.refuse_revoked(agent).map(|()| row)
    }

    fn refuse_revoked(&self, agent: &Address) -> Answer<()> {
        self.authority_of(agent)
            .map_err(|closed| match closed.code {
                caxton_remote::protocol::CloseCode::Revoked => {
                    RefusalKind::Revoked.because("the agent was revoked")
                }
                _ => RefusalKind::Invalid.because(closed),
            })
    }

    /// Performs a request, on the leader.
    pub(crate) async fn enroll_here(
        &self,
        intent: EnrollIntent,
        request: &[u8],
        from: SocketAddr,
    ) -> Answer<EnrollAnswer> {
        let request = CertificateRequest::parse_and_verify(request)
            .map_err(|error| RefusalKind::Invalid.because(error))?;
        let key = *request.public_key().fingerprint().as_bytes();
        if self.parts.cluster.authority.acting().await.is_none() {
            return Err(unavailable(
                "no node acts as the cluster's certificate authority now",
            ));
        }
        match intent {
            EnrollIntent::Enroll { token, name } => {
                let (agent, terms, row) = self.claim(&token, name, key).await?;
                // SECURITY: a repetition must not return groups or rights that an operator has removed since.
                if row.agent.is_some() {
                    return self.renew(agent, request, from).await;
                }
                let created = self.create(&agent, &terms).await;
                if created.is_err() && !is_unavailable(&created) {
                    self.return_claim(&agent, &row.token).await?;
                }
                let id = created?;
                self.certify(
                    agent,
                    request,
                    Enrolment {
                        agent: Some(id),
                        ..row
                    },
                    EventType::AgentEnrolled,
                    from,
                )
                .await
            }
            EnrollIntent::Renew { agent } => self.renew(agent, request, from).await,
            EnrollIntent::Unenroll { agent } => {
                self.holder(&agent, &key)?;
                self.audit_enrolment(
                    EventType::AgentUnenrolled,
                    &agent,
                    from,
                    Ending::Success,
                    "by its device",
                )
                .await
                .map_err(unavailable)?;
                patiently(|| self.at_home::<()>(self.home_of(&agent), Call::Remove(agent.clone())))
                    .await?;
                self.forget_key(&agent).await.map_err(unavailable)?;
                self.release_here(agent).await;
                Ok(EnrollAnswer::Unenrolled)
            }
        }
    }

    async fn renew(
        &self,
        agent: Address,
        request: CertificateRequest,
        from: SocketAddr,
    ) -> Answer<EnrollAnswer> {
        let mut row = self.holder(&agent, request.public_key().fingerprint().as_bytes())?;
        let absent = Duration::from_millis(
            self.parts
                .environment
                .expiry_ms()
                .saturating_sub(row.expires_ms),
        );
        if absent > self.parts.settings.absence_max {
            return Err(RefusalKind::NotEnrolled.because(format!(
                "the certificate has expired longer ago than remote.absence_max: enrol again, with a token with `--agent {}`",
                agent.agent
            )));
        }
        if !self.tunnel_network().contains(&row.tunnel_address) {
            let (_one, (address, assigned)) = (self.changing.lock().await, self.free_address()?);
            let writes = vec![(
                LAST_ADDRESS.to_owned(),
                rows::encode(&(address.to_bits(), assigned)),
            )];
            self.control()
                .commit(Change {
                    conditions: Vec::new(),
                    writes,
                })
                .await
                .map_err(unavailable)?;
            row.tunnel_address = address;
        }
        self.certify(agent, request, row, EventType::CertificateRenewed, from)
            .await
    }

    /// Uses the token and reserves the name for the key, unless this key has done so before.
    async fn claim(
        &self,
        token: &str,
        name: Name,
        key: [u8; 32],
    ) -> Answer<(Address, TokenTerms, Enrolment)> {
        let _one = self.changing.lock().await;
        let (id, mut token, token_unchanged) = self.token(token)?;
        let agent = Address::new(token.terms.tenant.clone(), name);
        if let Some(only) = token
            .terms
            .agent
            .as_ref()
            .filter(|only| **only != agent.agent)
        {
            return Err(RefusalKind::Invalid
                .because(format!("the enrolment token is only for the name `{only}`")));
        }
        let creator = PrincipalId::Operator(token.terms.created_by.clone());
        if self
            .parts
            .access
            .in_force()
            .trust()
            .snapshot()
            .refuses(&creator)
            .is_some()
        {
            return Err(RefusalKind::TokenRevoked
                .because("the operator who has created the enrolment token was revoked"));
        }
        let (row, row_unchanged) = rows::read::<Enrolment>(self.control(), enrolment_name(&agent));
        let existing = self.agent_id(&agent);
        let row = row.filter(|row| row.agent.is_none() || row.agent == existing);
        if let Some(row) = row.clone().filter(|row| row.key == key && row.token == id) {
            return self
                .refuse_revoked(&agent)
                .map(|()| (agent, token.terms, row));
        }
        token.check_use(self.parts.environment.expiry_ms())?;
        self.refuse_revoked(&agent)?;
        if existing.is_none() {
            let reserved = (self.parts.access.in_force().access).refuse_reserved_agent(&agent);
            reserved.map_err(|error| RefusalKind::NameTaken.because(error.to_string()))?;
        }
        let is_own = row.as_ref().is_some_and(|row| row.key == key);
        if (existing.is_some() || row.is_some()) && !is_own && token.terms.agent.is_none() {
            return Err(name_taken(&agent));
        }
        if existing.is_some() && row.is_none() {
            self.at_home::<Option<AgentSettings>>(
                self.home_of(&agent),
                Call::Settings(agent.clone()),
            )
            .await?;
        }
        // SECURITY: the creator of the token was authorized only for the groups of that time, and must not undo a later change.
        let groups = self
            .parts
            .access
            .in_force()
            .access
            .groups
            .get(&agent)
            .cloned()
            .unwrap_or_default();
        if existing.is_some() && groups != token.terms.former_groups && groups != token.terms.groups
        {
            return Err(RefusalKind::TokenRevoked.because(format!("the groups of `{agent}` have changed since the enrolment token was created: ask for a new token")));
        }
        let kept = row
            .map(|row| row.tunnel_address)
            .filter(|address| self.tunnel_network().contains(address));
        let (tunnel_address, assigned) =
            kept.map_or_else(|| self.free_address(), |kept| Ok((kept, 0)))?;
        let row = Enrolment {
            key,
            token: id,
            enrolled_ms: self.now_ms(),
            expires_ms: 0,
            tunnel_address,
            agent: None,
        };
        token.uses += 1;
        let mut writes = vec![
            (token_unchanged.0.clone(), rows::encode(&token)),
            (row_unchanged.0.clone(), rows::encode(&row)),
        ];
        writes.extend(kept.is_none().then(|| {
            (
                LAST_ADDRESS.to_owned(),
                rows::encode(&(tunnel_address.to_bits(), assigned)),
            )
        }));
        self.control()
            .commit(Change {
                conditions: vec![token_unchanged, row_unchanged],
                writes,
            })
            .await
            .map_err(unavailable)?;
        Ok((agent, token.terms, row))
    }

    /// Frees the name, and returns the use to the token: the agent cannot be created.
    async fn return_claim(&self, agent: &Address, token: &str) -> Answer<()> {
        let _one = self.changing.lock().await;
        let (row, claim) = rows::read::<Enrolment>(self.control(), enrolment_name(agent));
        let (used, unchanged) = rows::read::<TokenRow>(self.control(), format!("{TOKENS}{token}"));
        let Some(used) =
            used.filter(|_| row.is_some_and(|row| row.agent.is_none() && row.token == token))
        else {
            return Ok(());
        };
        let returned = rows::encode(&TokenRow {
            uses: used.uses.saturating_sub(1),
            ..used
        });
        let writes = vec![(claim.0.clone(), None), (unchanged.0.clone(), returned)];
        self.control()
            .commit(Change {
                conditions: vec![claim, unchanged],
                writes,
            })
            .await
            .map(drop)
            .map_err(unavailable)
    }

    /// Issues a certificate, audits it, and notes it in the row, if that still has this key.
    async fn certify(
        &self,
        agent: Address,
        request: CertificateRequest,
        mut row: Enrolment,
        kind: EventType,
        from: SocketAddr,
    ) -> Answer<EnrollAnswer> {
        let ca =
            self.parts.cluster.ca().ok_or_else(|| {
                unavailable("the node no longer acts as the certificate authority")
            })?;
        let domain = self.publish(false).bundle.trust_domain().clone();
        let id = SpiffeId::try_new(domain, Role::Agent, &agent.to_string()).map_err(unavailable)?;
        let chain = ca
            .issue_device(request, id, self.parts.settings.certificate_lifetime)
            .await
            .map_err(unavailable)?;
        let leaf = chain
            .first()
            .and_then(|leaf| CertificateSummary::parse(leaf).ok())
            .ok_or_else(|| unavailable("no certificate was issued"))?;
        let words = format!(
            "certificate:{} for key {}, enrolment token {}",
            leaf.serial, leaf.key_fingerprint, row.token
        );
        self.audit_enrolment(kind, &agent, from, Ending::Success, &words)
            .await
            .map_err(unavailable)?;
        let (current, unchanged) = rows::read::<Enrolment>(self.control(), enrolment_name(&agent));
        if current.is_none_or(|current| current.key != row.key) {
            return Err(RefusalKind::NotEnrolled.because(crate::authorize::not_enrolled(&agent)));
        }
        row.expires_ms = unix_ms(leaf.not_after);
        let writes = vec![(unchanged.0.clone(), rows::encode(&row))];
        self.control()
            .commit(Change {
                conditions: vec![unchanged],
                writes,
            })
            .await
            .map_err(unavailable)?;
        let update = self.publish(true).update(None);
        Ok(EnrollAnswer::Certificate {
            agent,
            chain: pem::encode_certificates(&chain),
            trust: update.trust.unwrap_or_default().into(),
            gateways: update.gateways.into(),
        })
    }
}
