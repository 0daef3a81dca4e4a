//! Container integration: Docker's network [`driver`], and the client of the [`engine`] API.

pub mod driver;
pub mod engine;
