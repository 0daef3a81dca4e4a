//! Keeps other software on the host from diverting overlay traffic: policy rules, IPsec policies, foreign routes.

pub mod foreign;
pub(super) mod ipsec;
pub(super) mod legacy;
pub(super) mod policy_rules;
