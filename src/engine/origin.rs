//! Where a command comes from, and which checks apply to it. [`TABLE`] is the one place that says so.
//!
//! The origin travels with each call, in its `Caller`. Code that all origins reach asks [`Origin::applies`].
//! The entry of each origin has its own checks, and asserts that their list is the one in the table.

/// Who has sent a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Origin {
    /// A connection. Its requests enter through `gate`.
    #[default]
    Client,
    /// A script that a client has sent. The calls of all scripts enter through `scripting::call`.
    ClientScript,
    /// The stream of this replica's primary. It enters through `runtime::features::replication::apply`.
    Primary,
    PrimaryScript,
    /// An append-only file that the node loads. It enters through `execute::replay`.
    File,
    FileScript,
    /// The other node of a slot migration. It enters through `commands::cluster::migration::judge`, which admits only
    /// commands about keys of the slots that move, and new libraries of functions. It admits no script.
    Migration,
}

/// Something that the node checks or does for the commands of some origins only.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// The connection has authenticated, and may use protected commands such as DEBUG.
    Authentication,
    /// The ACL allows the command, its keys and its channels.
    Rights,
    /// The cluster is up, and this node serves the slot.
    SlotOwnership,
    /// A replica refuses writes.
    ReadOnly,
    /// A node that loads its data refuses most commands.
    Loading,
    /// A stale replica, a fenced member of a group, a failed disk or too few replicas refuse the command.
    Health,
    /// The command waits for CLIENT PAUSE or a disk that is behind, and gets BUSY while a script is slow. A migration waits
    /// only for compression that is behind.
    Pauses,
    /// Above `maxmemory`, a command that needs memory is refused.
    MaxMemory,
    /// The handler refuses all arguments that are invalid today. Redis and older releases have recorded some of those,
    /// and another node may have keys or rules that this one lacks.
    StrictArguments,
    /// The limits on the size of a value, such as `proto-max-bulk-len`.
    SizeLimits,
    /// The handler may refuse work that takes too much memory or time. Without this check, it must do all or fail.
    WorkLimits,
    /// A script without all keys runs as an attempt that can be undone, and may wait for other cores.
    ScriptReach,
    /// A key whose new expiry has passed is removed at once. Otherwise the sender decides when the key has expired.
    Expiry,
    /// The command causes its consequences, such as messages to other nodes. Otherwise its first run has caused them.
    Consequences,
    /// The write counts for WAIT and WAITAOF, and in sync mode the reply waits for the replicas.
    ReplicaWait,
    /// The reply waits for the append-only file. A script waits as a whole.
    FileWait,
    /// The log says who has sent an administrative command.
    Audit,
}

const ORIGINS_COUNT: usize = Origin::Migration as usize + 1;
const YES: bool = true;
const NO: bool = false;

/// Whether a check applies. A sender that may run scripts has two columns: its own commands, and those that its scripts call.
///
/// The primary and a file skip every check, because their commands have run before and must have the same effect here.
/// An unknown command or a wrong number of arguments is an error for every origin.
#[rustfmt::skip]
const TABLE: [(Check, [bool; ORIGINS_COUNT]); 17] = [
    //                        client       primary      file         migration
    //                        own  script  own  script  own  script  own
    (Check::Authentication,  [YES, NO,     NO,  NO,     NO,  NO,     NO ]),
    (Check::Rights,          [YES, YES,    NO,  NO,     NO,  NO,     YES]),
    (Check::SlotOwnership,   [YES, YES,    NO,  NO,     NO,  NO,     NO ]),
    (Check::ReadOnly,        [YES, YES,    NO,  NO,     NO,  NO,     YES]),
    (Check::Loading,         [YES, NO,     NO,  NO,     NO,  NO,     YES]),
    (Check::Health,          [YES, YES,    NO,  NO,     NO,  NO,     NO ]),
    (Check::Pauses,          [YES, NO,     NO,  NO,     NO,  NO,     NO ]),
    (Check::MaxMemory,       [YES, YES,    NO,  NO,     NO,  NO,     YES]),
    (Check::StrictArguments, [YES, YES,    NO,  NO,     NO,  NO,     NO ]),
    (Check::SizeLimits,      [YES, YES,    NO,  NO,     NO,  NO,     NO ]),
    (Check::WorkLimits,      [YES, YES,    NO,  NO,     NO,  NO,     NO ]),
    (Check::ScriptReach,     [YES, YES,    NO,  NO,     NO,  NO,     NO ]),
    (Check::Expiry,          [YES, YES,    NO,  NO,     NO,  NO,     NO ]),
    (Check::Consequences,    [YES, YES,    NO,  NO,     NO,  NO,     NO ]),
    (Check::ReplicaWait,     [YES, YES,    NO,  NO,     NO,  NO,     NO ]),
    (Check::FileWait,        [YES, NO,     NO,  NO,     NO,  NO,     YES]),
    (Check::Audit,           [YES, YES,    NO,  NO,     NO,  NO,     NO ]),
];

/// The checks that come before the handler, at the entry of an origin, are the first rows of the table.
const ENTRY_CHECKS_COUNT: usize = Check::MaxMemory as usize + 1;

/// The rows of [`TABLE`], with one bit for each origin.
const MASKS: [u8; TABLE.len()] = {
    let mut masks = [0; TABLE.len()];
    let mut cell = 0;
    while cell < TABLE.len() * ORIGINS_COUNT {
        let (check, origins) = TABLE[cell / ORIGINS_COUNT];
        assert!(check as usize == cell / ORIGINS_COUNT, "the rows have the order of the checks");
        masks[cell / ORIGINS_COUNT] |= (origins[cell % ORIGINS_COUNT] as u8) << (cell % ORIGINS_COUNT);
        cell += 1;
    }
    masks
};

impl Origin {
    /// Whether this check applies to the commands of this origin.
    #[inline(always)]
    pub const fn applies(self, check: Check) -> bool {
        MASKS[check as usize] & (1 << self as u8) != 0
    }

    /// Whether exactly these checks apply before the handler. Each entry asserts this for the checks that it makes.
    pub const fn enters_with(self, checks: &[Check]) -> bool {
        let mut row = 0;
        while row < ENTRY_CHECKS_COUNT {
            let mut at = 0;
            while at < checks.len() && checks[at] as usize != row {
                at += 1;
            }
            if self.applies(TABLE[row].0) != (at < checks.len()) {
                return false;
            }
            row += 1;
        }
        true
    }

    /// The origin of the commands that a script from this origin calls.
    pub const fn of_script(self) -> Origin {
        match self {
            Origin::Client | Origin::ClientScript | Origin::Migration => Origin::ClientScript,
            Origin::Primary | Origin::PrimaryScript => Origin::PrimaryScript,
            Origin::File | Origin::FileScript => Origin::FileScript,
        }
    }

    /// Whether a script has called the command.
    #[inline]
    pub const fn is_script(self) -> bool {
        matches!(self, Origin::ClientScript | Origin::PrimaryScript | Origin::FileScript)
    }

    /// Whether the command comes from the other node of a slot migration.
    #[inline]
    pub const fn is_migration(self) -> bool {
        matches!(self, Origin::Migration)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checks_of(origin: Origin) -> Vec<Check> {
        TABLE.iter().map(|(check, _)| *check).filter(|check| origin.applies(*check)).collect()
    }

    #[test]
    fn a_client_gets_every_check_and_the_primary_and_a_file_get_none() {
        assert_eq!(checks_of(Origin::Client).len(), TABLE.len());
        assert_eq!(checks_of(Origin::Primary), []);
        assert_eq!(checks_of(Origin::File), []);
    }

    #[test]
    fn a_script_gets_no_check_that_its_sender_skips() {
        for sender in [Origin::Client, Origin::Primary, Origin::File] {
            assert!(sender.of_script().is_script() && !sender.is_script());
            assert!(checks_of(sender.of_script()).into_iter().all(|check| sender.applies(check)), "{sender:?}");
        }
    }

    #[test]
    fn an_entry_must_name_exactly_its_checks() {
        let checks = [Check::Rights, Check::ReadOnly, Check::Loading, Check::MaxMemory, Check::Pauses];
        assert_eq!([3, 4, 5].map(|count| Origin::Migration.enters_with(&checks[..count])), [false, true, false]);
    }
}
