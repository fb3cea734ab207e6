//! Members without load. What they take beyond the budget's share for the program is missing when
//! the state is full, where it would kill a member only by chance.

use lockservice::internals::config::MIN_MEMORY;

use crate::fixture::Fixture;

pub(crate) async fn members_with_hardly_any_locks_fit_into_the_smallest_limit() -> Result<(), String>
{
    let mut fixture = Fixture::of(&["a", "b", "c"], MIN_MEMORY).await?;
    let clerk = fixture.clerk().await;
    assert_eq!(clerk.lock("a").await, Ok(true));
    fixture.until_whole().await;
    Ok(())
}
