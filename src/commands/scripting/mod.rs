//! The commands for scripts and functions. `engine::scripting` runs them.

pub mod eval;
pub mod functions;
pub mod script;
mod slow;
