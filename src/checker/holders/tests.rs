use super::*;

fn name() -> LockName {
    LockName::new("job").expect("a good name")
}

fn grant(holders: &mut Holders<bool>, most: u32, token: u64, is_lost: bool) -> Result<(), Wrong> {
    let granted = Granted {
        token: Token(token),
        most,
        asked_after: None,
    };
    holders.granted(&name(), granted, is_lost, |lost| *lost)
}

fn one_holder() -> Holders<bool> {
    let mut holders = Holders::new();
    let granted = grant(&mut holders, 1, 5, false);
    assert_eq!(granted, Ok(()));
    holders
}

#[test]
fn a_lock_can_be_granted_again_after_it_was_given_up_or_lost() {
    let mut holders = one_holder();
    holders.given_up(&name(), Token(5));
    assert_eq!(grant(&mut holders, 1, 6, true), Ok(()));
    assert_eq!(grant(&mut holders, 1, 7, false), Ok(()));
}

#[test]
fn a_released_lock_that_is_retained_cannot_be_granted_again() {
    let mut holders = one_holder();
    holders.left(&name(), Token(5), false);
    grant(&mut holders, 1, 6, false).expect_err("a violation");
    let mut holders = one_holder();
    holders.left(&name(), Token(5), true);
    assert_eq!(
        grant(&mut holders, 1, 6, false),
        Ok(()),
        "the retention has ended"
    );
}

#[test]
fn two_holders_are_a_violation_if_one_of_them_is_exclusive() {
    for most in [1, u32::MAX] {
        let wrong = grant(&mut one_holder(), most, 6, false);
        let expected = Wrong::TooManyHolders {
            holders: 1,
            first: Token(5),
            granted: Token(6),
            most: 1,
        };
        assert_eq!(wrong, Err(expected));
    }
}

#[test]
fn a_lock_has_as_many_holders_as_each_of_them_allows_in_any_order() {
    let mut holders = Holders::new();
    assert_eq!(grant(&mut holders, 2, 6, false), Ok(()));
    assert_eq!(grant(&mut holders, 2, 5, false), Ok(()), "reported late");
    let wrong = grant(&mut holders, u32::MAX, 7, false);
    let expected = Wrong::TooManyHolders {
        holders: 2,
        first: Token(5),
        granted: Token(7),
        most: 2,
    };
    assert_eq!(wrong, Err(expected));
}

#[test]
fn a_token_that_does_not_increase_is_a_violation() {
    for (before, again) in [(5, 5), (6, 5)] {
        let mut holders = Holders::new();
        let first = grant(&mut holders, 1, before, false);
        assert_eq!(first, Ok(()));
        holders.given_up(&name(), Token(before));
        let asked_after = holders.highest(&name());
        assert_eq!(asked_after, Some(Token(before)));
        let granted = Granted {
            token: Token(again),
            most: 1,
            asked_after,
        };
        let wrong = holders.granted(&name(), granted, false, |lost| *lost);
        let highest = Token(before);
        let granted = Token(again);
        assert_eq!(wrong, Err(Wrong::OldToken { highest, granted }));
    }
}

/// An earlier request can be granted after others, but then with a higher token.
#[test]
fn an_old_token_is_a_violation_even_for_an_earlier_request() {
    for most in [1, u32::MAX] {
        let mut holders = Holders::new();
        assert_eq!(grant(&mut holders, 1, 6, true), Ok(()));
        let highest = Token(6);
        let granted = Token(5);
        let wrong = grant(&mut holders, most, 5, true);
        assert_eq!(wrong, Err(Wrong::OldToken { highest, granted }));
    }
}

#[test]
fn two_holders_with_the_same_token_are_a_violation() {
    let mut holders = Holders::new();
    assert_eq!(grant(&mut holders, u32::MAX, 5, false), Ok(()));
    let wrong = grant(&mut holders, u32::MAX, 5, false);
    let highest = Token(5);
    let granted = Token(5);
    assert_eq!(wrong, Err(Wrong::OldToken { highest, granted }));
}

#[test]
fn a_late_release_does_not_remove_the_next_holder() {
    let mut holders = Holders::new();
    assert_eq!(grant(&mut holders, 1, 5, true), Ok(()));
    assert_eq!(grant(&mut holders, 1, 6, false), Ok(()));
    holders.given_up(&name(), Token(5));
    grant(&mut holders, 1, 7, false).expect_err("a violation");
}

#[test]
fn a_holder_whose_lock_may_have_been_broken_does_not_count() {
    let mut holders = one_holder();
    holders.breaks(&name(), Token(5));
    assert_eq!(grant(&mut holders, 1, 6, false), Ok(()));
    assert!(grant(&mut holders, 1, 7, false).is_err(), "by token 6");
}

#[test]
fn a_holder_whose_lock_was_not_broken_counts_as_before() {
    let mut holders = one_holder();
    holders.breaks(&name(), Token(5));
    holders.broke(&name(), Token(5), false);
    grant(&mut holders, 1, 6, false).expect_err("a violation");
}

#[test]
fn a_holder_that_one_of_two_requests_has_broken_does_not_count() {
    let mut holders = one_holder();
    for was_held in [true, false] {
        holders.breaks(&name(), Token(5));
        holders.broke(&name(), Token(5), was_held);
    }
    assert_eq!(grant(&mut holders, 1, 6, false), Ok(()));
}

/// Its owner learns of the grant when another session already holds the lock.
#[test]
fn a_broken_grant_that_is_reported_late_does_not_count() {
    let mut holders = Holders::new();
    holders.breaks(&name(), Token(5));
    holders.broke(&name(), Token(5), true);
    assert_eq!(grant(&mut holders, 1, 6, false), Ok(()));
    assert_eq!(grant(&mut holders, 1, 5, false), Ok(()));
    holders.given_up(&name(), Token(6));
    assert_eq!(grant(&mut holders, 1, 7, false), Ok(()));
}

#[test]
fn a_token_below_a_broken_one_is_a_violation() {
    let mut holders = Holders::new();
    holders.breaks(&name(), Token(5));
    assert_eq!(holders.highest(&name()), None);
    holders.broke(&name(), Token(5), true);
    assert_eq!(holders.highest(&name()), Some(Token(5)));
    let highest = Token(5);
    let granted = Token(4);
    let wrong = grant(&mut holders, 1, 4, false);
    assert_eq!(wrong, Err(Wrong::OldToken { highest, granted }));
}
