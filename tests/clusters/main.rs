//! Whole clusters on a simulated Linux. docs/simulation.md says how to run, replay and shrink a seed.

mod clocks;
mod cluster;
mod failovers;
mod files;
mod large;
mod linux;
mod moves;
mod program;
mod run;
mod seeds;
mod standalone;
