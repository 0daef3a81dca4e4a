//! The guides, manual pages and example files agree with the program, and with each other.

#[path = "../../support/guides.rs"]
mod blocks;
mod citations;
mod deployment;
#[path = "../../support/in_service.rs"]
mod in_service;
mod installer;
mod manual;
#[path = "../../support/manual.rs"]
mod manual_pages;
mod overwrite;
mod paste;
mod readme;
mod shell;
