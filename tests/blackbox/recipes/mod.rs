//! Runs the procedures of the manual with the shipped configuration and the shipped users.
//!
//! The commands, directives and rules come from the pages: [`manual::Section`] finds them by heading and first words.
//! [`site::Site`] puts its own nodes and folders in the place of the addresses and paths that a page shows.

mod clusters;
mod data;
pub mod manual;
mod site;
mod users;
