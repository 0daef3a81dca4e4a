//! The command line and the configuration file, without a running hushwire.

mod commands;
mod completions;
mod config_errors;
mod decoder;
#[path = "../support/in_service.rs"]
mod in_service;
mod init_site;
mod manual;
mod synopses;
