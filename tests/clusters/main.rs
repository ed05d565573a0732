//! Whole clusters on a simulated Linux. docs/simulation.md says how to run, replay and shrink a seed.

mod linux;
mod program;
mod run;
