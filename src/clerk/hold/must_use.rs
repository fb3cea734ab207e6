//! Tests that the compiler warns of a program that ignores whether it has its lock.
//!
//! Code that uses the answers compiles:
//!
//! ```no_run
//! #![deny(unused_must_use)]
//! # use lockservice::{Clerk, Token};
//! # async fn example(clerk: Clerk, token: Token) -> Result<(), Box<dyn std::error::Error>> {
//! let _one = clerk.acquire("x").await?;
//! let _several = clerk.acquire_all(["x"]).await?;
//! let _tried = clerk.try_acquire("x").await?;
//! let _all_tried = clerk.request_all(["x"]).try_acquire().await?;
//! let _broken = clerk.break_lock("x", token, "why").await?;
//! let _ticket = clerk.acquire_ticket("x", std::time::Duration::MAX).await?;
//! let job = clerk.once("x", "key").remember_forever();
//! job.with_guard(async |_| "7".parse::<u8>()).await??;
//! # Ok(())
//! # }
//! ```
//!
//! Code that ignores one does not:
//!
//! ```compile_fail
//! #![deny(unused_must_use)]
//! # use lockservice::Clerk;
//! # async fn example(clerk: Clerk) -> Result<(), Box<dyn std::error::Error>> {
//! clerk.acquire("x").await?;
//! # Ok(())
//! # }
//! ```
//!
//! ```compile_fail
//! #![deny(unused_must_use)]
//! # use lockservice::Clerk;
//! # async fn example(clerk: Clerk) -> Result<(), Box<dyn std::error::Error>> {
//! clerk.acquire_all(["x"]).await?;
//! # Ok(())
//! # }
//! ```
//!
//! ```compile_fail
//! #![deny(unused_must_use)]
//! # use lockservice::Clerk;
//! # async fn example(clerk: Clerk) -> Result<(), Box<dyn std::error::Error>> {
//! clerk.try_acquire("x").await?;
//! # Ok(())
//! # }
//! ```
//!
//! ```compile_fail
//! #![deny(unused_must_use)]
//! # use lockservice::Clerk;
//! # async fn example(clerk: Clerk) -> Result<(), Box<dyn std::error::Error>> {
//! clerk.request_all(["x"]).try_acquire().await?;
//! # Ok(())
//! # }
//! ```
//!
//! ```compile_fail
//! #![deny(unused_must_use)]
//! # use lockservice::{Clerk, Token};
//! # async fn example(clerk: Clerk, token: Token) -> Result<(), Box<dyn std::error::Error>> {
//! clerk.break_lock("x", token, "why").await?;
//! # Ok(())
//! # }
//! ```
//!
//! ```compile_fail
//! #![deny(unused_must_use)]
//! # use lockservice::Clerk;
//! # async fn example(clerk: Clerk) -> Result<(), Box<dyn std::error::Error>> {
//! clerk.acquire_ticket("x", std::time::Duration::MAX).await?;
//! # Ok(())
//! # }
//! ```
//!
//! ```compile_fail
//! #![deny(unused_must_use)]
//! # use lockservice::Clerk;
//! # async fn example(clerk: Clerk) -> Result<(), Box<dyn std::error::Error>> {
//! let job = clerk.once("x", "key").remember_forever();
//! job.with_guard(async |_| "7".parse::<u8>()).await?;
//! # Ok(())
//! # }
//! ```
