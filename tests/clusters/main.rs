//! Whole clusters on a simulated Linux. docs/internals/simulation.md says how to run, replay and shrink a seed.

mod availability;
mod busy_syncs;
#[path = "../blackbox/history/checker.rs"]
#[allow(dead_code, reason = "the black-box tests use the rest")]
mod checker;
mod clocks;
mod clones;
mod cluster;
mod cluster_password;
mod cluster_secret;
mod cut_off;
mod defragmentation;
mod differences;
mod discovery;
mod failing_disks;
mod failovers;
mod file_switches;
mod files;
mod flushes;
mod full_replicas;
mod full_syncs;
mod group_users;
mod groups;
#[path = "../support/guards.rs"]
mod guards;
mod handovers;
mod healing;
mod host_names;
mod interrupted_moves;
mod large;
mod leaving;
mod leaving_scripts;
mod linux;
mod membership;
mod moves;
mod new_replicas;
mod newest_copy;
mod one_order;
mod only_copy;
mod partitions;
mod pauses;
mod program;
#[path = "../blackbox/support/random.rs"]
#[allow(dead_code, reason = "the black-box tests use the rest")]
mod random;
mod rejoining;
mod replication;
mod resharding;
mod restarts;
mod routing;
mod run;
mod search;
mod seeds;
mod shared_folder;
mod slow_disks;
mod slow_failovers;
mod slow_replicas;
mod slow_scripts;
mod stand_ins;
mod standalone;
mod strangers;
mod sync_availability;
mod sync_mode;
mod tails;
mod torn_units;
mod units;
mod volumes;
mod waits;
