//! Messages as bytes.

use std::sync::Arc;

use caxton_actors::{
    envelope::{
        Budget, CALLERS_MAX, Delivery, Envelope, Performative, Protocol, Spending, TraceParent,
    },
    ports::remote::{RemoteMessage, RepeatedRequest, WaitingOperator},
};
use caxton_capabilities::{
    Address, AgentKeys, ConversationId, Deployed, Digest, Issuer, IssuerKey, Issuers, MessageId,
    Moment, Revoked, Rights, Token, TraceId, Verified, verify::verify,
};
use uuid::Uuid;

use super::{
    frame::{
        MESSAGE, Malformed, REPEATED, TokenReference, decode_message, decode_repeated,
        encode_message, encode_repeated,
    },
    sender::encode,
    tokens::{Reference, SentTokens},
};

fn envelope(content: &[u8]) -> Envelope {
    Envelope {
        id: MessageId::from_uuid(Uuid::from_u128(1)),
        performative: Performative::Request,
        sender: "acme/asker".parse().unwrap(),
        receiver: "operator:ann".parse().unwrap(),
        conversation: ConversationId::from_uuid(Uuid::from_u128(2)),
        protocol: Some(Protocol::Request),
        reply_with: Some("question-1".into()),
        in_reply_to: None,
        reply_by: Some(1_800_000_000_000),
        content_type: "text/plain".into(),
        content: content.into(),
        delivery: Delivery::AtLeastOnce,
        tokens: Vec::new(),
        behalf: Vec::new(),
        delegated_token: Some(Arc::from([7; 300])),
        callers: vec!["acme/first".parse().unwrap()],
        budget: None,
        trace: TraceParent {
            trace: TraceId::from_u128(3).unwrap(),
            cause: Some(MessageId::from_uuid(Uuid::from_u128(5))),
        },
    }
}

#[test]
fn message_is_read_as_it_was_written() {
    for content in [&b""[..], b"hello", &[0; 70_000]] {
        let envelope = envelope(content);
        let cause = Some(MessageId::from_uuid(Uuid::from_u128(5)));
        let token = TokenReference::New(3, &[9; 40]);
        let own = TokenReference::Known(63);
        let waiting = (!content.is_empty()).then(|| WaitingOperator {
            name: "ann".parse().unwrap(),
            node: (content.len() == 5).then(|| "node-3".parse().unwrap()),
        });
        let bytes = encode_message(
            &envelope,
            cause,
            waiting.as_ref(),
            Some(token),
            Some(own),
            true,
        )
        .unwrap();
        let (kind, message) = bytes.split_first().unwrap();
        assert_eq!(*kind, MESSAGE);
        let (head, read) = decode_message(message).unwrap();
        assert_eq!(head.envelope(read).unwrap(), envelope);
        assert_eq!((head.cause(), head.waiting()), (cause, Ok(waiting)));
        assert!(matches!(head.token, Some(TokenReference::New(3, [9, ..]))));
        assert!(matches!(head.own, Some(TokenReference::Known(63))));
        assert!(head.flag);
    }
}

#[test]
fn budget_is_read_as_written_and_permits_no_more_callers() {
    for callers in [0, CALLERS_MAX, CALLERS_MAX + 1] {
        let written = Envelope {
            callers: vec!["acme/first".parse().unwrap(); callers],
            budget: Some(Box::new(Budget::Allowed(Spending {
                calls: 3,
                tokens: 900,
            }))),
            ..envelope(b"hello")
        };
        let bytes = encode_message(&written, written.trace.cause, None, None, None, false).unwrap();
        let (head, content) = decode_message(&bytes[1..]).unwrap();
        assert_eq!(
            head.envelope(content).ok(),
            (callers <= CALLERS_MAX).then_some(written)
        );
    }
}

#[test]
fn truncated_message_is_malformed() {
    let bytes = encode_message(&envelope(b""), None, None, None, None, false).unwrap();
    for length in 1..bytes.len() {
        let read = decode_message(&bytes[1..length]);
        assert_eq!(read.map(drop), Err(Malformed), "{length}");
    }
}

#[test]
fn repeated_request_is_read_as_it_was_written() {
    let repeated = RepeatedRequest {
        request: MessageId::from_uuid(Uuid::from_u128(1)),
        conversation: ConversationId::from_uuid(Uuid::from_u128(2)),
        operator: "ann".parse().unwrap(),
        content: Digest::of(b"hello"),
    };
    let bytes = encode_repeated(&repeated).unwrap();
    let (kind, encoded) = bytes.split_first().unwrap();
    assert_eq!(*kind, REPEATED);
    assert_eq!(decode_repeated(encoded), Ok(repeated));
    assert_eq!(decode_repeated(&encoded[..20]), Err(Malformed));
}

/// A valid token of an agent; each `chance` gives another one.
fn token(chance: u8) -> Verified {
    let issuer = IssuerKey::from_secret(&[7; 64]).unwrap();
    let (begin, end) = (1_000, 2_000);
    let at = |seconds| Moment::from_seconds(seconds).unwrap();
    let agent: Address = "acme/asker".parse().unwrap();
    let deployed = Deployed {
        trust_domain: "acme.example".parse().unwrap(),
        behalf: &"operator:ann".parse().unwrap(),
        agent: &agent,
        holder: AgentKeys::from_secret(&[7; 64]).of(&agent).public(),
        rights: Rights::try_new(["send acme/*".parse().unwrap()]).unwrap(),
        times: (at(begin), at(end)),
    };
    let token = Token::for_agent(&issuer, deployed, &[chance; 64]).unwrap();
    let trusted = Issuer::of_cluster(issuer.public().clone(), at(end)).unwrap();
    let issuers = Issuers::try_new("acme.example".parse().unwrap(), 1, [trusted]).unwrap();
    verify(&token, &issuers, &Revoked::default(), at(begin)).unwrap()
}

#[tokio::test(start_paused = true)]
async fn lane_carries_each_token_once() {
    let mut sent = SentTokens::new();
    let is_new = |sent: &mut SentTokens, token: &Verified| {
        sent.begin();
        matches!(sent.refer(token), Some(Reference::New(..)))
    };
    let first = token(0);
    assert!(is_new(&mut sent, &first));
    assert!(!is_new(&mut sent, &first));
    // The receiver forgets a lane that is not used.
    tokio::time::sleep(std::time::Duration::from_secs(31)).await;
    assert!(is_new(&mut sent, &first));
    // The oldest token gives its place to the newest.
    for chance in 1..=64 {
        assert!(is_new(&mut sent, &token(chance)), "{chance}");
    }
    assert!(is_new(&mut sent, &first));
    assert!(!is_new(&mut sent, &token(64)));
}

#[test]
fn tokens_of_a_message_that_may_be_too_large_are_sent_again() {
    let mut sent = SentTokens::new();
    let mut is_sent_again_after = |bytes: usize| {
        let message = RemoteMessage {
            envelope: Arc::new(envelope(&vec![0; bytes])),
            token: Some(token(0)),
            own: None,
            cause: None,
            is_hurried: true,
            waiting: None,
        };
        encode(&message, &mut sent, false).unwrap();
        matches!(sent.refer(&token(0)), Some(Reference::New(..)))
    };
    assert!(!is_sent_again_after(100));
    assert!(is_sent_again_after(600 << 10));
}
