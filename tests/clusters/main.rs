//! Whole clusters on a simulated Linux. docs/simulation.md says how to run, replay and shrink a seed.

#[allow(dead_code, reason = "each test uses a part of it")]
mod cluster;
mod files;
mod large;
#[allow(dead_code, reason = "each test uses a part of it")]
mod linux;
mod program;
mod run;
mod seeds;
