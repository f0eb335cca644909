use super::*;

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;
const START: i64 = 1_800_000_000_000;

/// A moment this long after the start, with the clock set ahead by `ahead`.
fn at(after: i64, ahead: i64) -> Moment {
    Moment {
        wall: START + after + ahead,
        monotonic: after,
    }
}

/// A node whose members' clocks are ahead of the true time by these values.
fn among(members: &[i64]) -> Clocks {
    let mut clocks = Clocks::new(at(0, 0));
    for (number, ahead) in members.iter().enumerate() {
        clocks.note(&format!("node-{number}"), START + ahead, at(0, 0));
    }
    clocks
}

#[test]
fn clock_set_ahead_signs_with_the_time_that_members_confirm() {
    for members in [&[0][..], &[0, 0], &[0, 0, 5 * HOUR]] {
        let mut clocks = among(members);
        assert_eq!(clocks.look(at(MINUTE, 0)), None);
        assert_eq!(clocks.look(at(2 * MINUTE, 3 * HOUR)), Some(3 * HOUR));
        let signed = clocks.signing_time(at(3 * MINUTE, 3 * HOUR));
        assert_eq!(signed, Ok(START + 3 * MINUTE), "{members:?}");
        assert_eq!(clocks.look(at(4 * MINUTE, 0)), Some(-3 * HOUR));
        assert_eq!(
            clocks.signing_time(at(4 * MINUTE, 0)),
            Ok(START + 4 * MINUTE)
        );
    }
}

#[test]
fn clock_contradicted_by_most_members_signs_nothing() {
    let clocks = among(&[-3 * HOUR, -3 * HOUR]);
    let refused = clocks.signing_time(at(0, 0)).unwrap_err();
    assert_eq!(
        refused.to_string(),
        "this node's clock is 3 h 0 min ahead of the clocks of 2 members: correct the clock that is wrong, and try again"
    );
}

#[test]
fn clock_signs_unless_most_members_contradict_it() {
    for members in [
        &[][..],
        &[10 * MINUTE, -10 * MINUTE],
        &[3 * HOUR],
        &[3 * HOUR, 0],
        &[3 * HOUR, -3 * HOUR],
    ] {
        let clocks = among(members);
        assert_eq!(clocks.signing_time(at(0, 0)), Ok(START), "{members:?}");
    }
}

#[test]
fn clock_is_trusted_when_other_members_are_silent() {
    let mut clocks = among(&[-3 * HOUR, -3 * HOUR]);
    let later = at(11 * MINUTE, 0);
    clocks.look(later);
    assert_eq!(clocks.signing_time(later), Ok(later.wall));
}

#[test]
fn expired_credential_stays_expired_when_the_clock_is_set_back() {
    let mut clocks = among(&[]);
    clocks.look(at(HOUR, 0));
    clocks.look(at(HOUR, -5 * HOUR));
    assert_eq!(clocks.reached(at(2 * HOUR, -5 * HOUR)), START + 2 * HOUR);
    // The next process keeps them expired as well.
    let kept = clocks.lasting(at(2 * HOUR, -5 * HOUR));
    let now = at(0, -3 * HOUR);
    let mut next = Clocks::new(now);
    let behind = next.restore(kept, now).unwrap();
    assert_eq!(behind, Duration::from_secs(5 * 3_600));
    next.look(now);
    assert_eq!(next.reached(now), START + 2 * HOUR);
}

#[test]
fn clock_briefly_far_ahead_does_not_expire_credentials() {
    let year = 365 * 24 * HOUR;
    let mut clocks = among(&[]);
    clocks.look(at(MINUTE, year));
    assert_eq!(clocks.reached(at(MINUTE, year)), START + MINUTE + year);
    clocks.look(at(5 * MINUTE, year));
    clocks.look(at(6 * MINUTE, 0));
    assert_eq!(clocks.reached(at(6 * MINUTE, 0)), START + 6 * MINUTE);
    // After ten minutes the clock is trusted, until other members confirm another time.
    clocks.look(at(10 * MINUTE, year));
    clocks.look(at(20 * MINUTE, year));
    clocks.look(at(21 * MINUTE, 0));
    assert_eq!(
        clocks.reached(at(21 * MINUTE, 0)),
        START + 21 * MINUTE + year
    );
    clocks.note("node-1", START + 21 * MINUTE, at(21 * MINUTE, 0));
    clocks.look(at(21 * MINUTE, 0));
    assert_eq!(clocks.reached(at(21 * MINUTE, 0)), START + 21 * MINUTE);
}
