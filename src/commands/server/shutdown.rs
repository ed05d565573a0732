//! SHUTDOWN: ends the node.

use super::config::rewrite_file;
use crate::config;
use crate::engine::arguments::is_word;
use crate::engine::context::FirstContext;
use crate::engine::core::{Effect, FirstCore};
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, Flags, Group, Keys, Trait};
use crate::persistence::snapshots::saving::ShutdownOptions;
use crate::resp::Args;

const FLAGS: Flags = Flags::ADMIN
    .and(Flags::NOSCRIPT)
    .and(Flags::LOADING)
    .and(Flags::STALE)
    .and(Flags::NO_MULTI)
    .and(Flags::ALLOW_BUSY)
    .and(Flags::LATE);

/// The reply to a shutdown that is refused or called off.
pub const CANNOT_END: CommandError = CommandError::text_static("ERR Errors trying to SHUTDOWN. Check logs.");

/// The rows of this family.
pub const COMMANDS: &[CommandRow] = &[CommandRow {
    name: "shutdown",
    arity: Arity::AtLeast(1),
    flags: FLAGS,
    traits: &[Trait::EndsNode],
    keys: Keys::None,
    group: Group::Server,
    since: "1.0.0",
    summary: "Ends the node, saving the data first if it is told or configured to.",
    complexity: "O(N) when saving, where N is the total number of keys in all databases when saving data, otherwise O(1)",
    syntax: "[NOSAVE | SAVE] [NOW] [FORCE] [SAFE] [FAILOVER] [ABORT]",
    run: Run::OnFirstCore(shutdown),
}];

/// What the arguments ask for: None is ABORT.
fn options(args: &Args<'_>) -> Result<Option<ShutdownOptions>, CommandError> {
    let (mut options, mut abort) = (ShutdownOptions::default(), false);
    for word in args.iter().skip(1) {
        match () {
            () if is_word(word, "NOSAVE") && options.save != Some(true) => options.save = Some(false),
            () if is_word(word, "SAVE") && options.save != Some(false) => options.save = Some(true),
            () if is_word(word, "NOW") => options.now = true,
            () if is_word(word, "FORCE") => options.force = true,
            () if is_word(word, "SAFE") => options.safe = true,
            () if is_word(word, "FAILOVER") => options.failover = true,
            () if is_word(word, "ABORT") => abort = true,
            () => return Err(CommandError::Syntax),
        }
    }
    match abort {
        true if options != ShutdownOptions::default() => Err(CommandError::Syntax),
        true => Ok(None),
        false => Ok(Some(options)),
    }
}

/// What SIGINT and SIGTERM ask for: `shutdown-on-sigint`, `shutdown-on-sigterm`.
pub fn by_signal(options: config::ShutdownOptions) -> ShutdownOptions {
    let save = (options.save || options.nosave).then_some(options.save);
    let config::ShutdownOptions { now, force, safe, failover, .. } = options;
    ShutdownOptions { now, force, safe, failover, save, restart_after: None }
}

/// Adds FAILOVER for a member of a failover group, which hands over unless it must not wait.
pub fn with_default_handover(options: ShutdownOptions, config: &config::Config) -> ShutdownOptions {
    let hands_over = config.is_in_group() && !options.now && config.shutdown_timeout > 0;
    ShutdownOptions { failover: options.failover || hands_over, ..options }
}

/// Whether the data would be in a file: with `appendonly yes` they are in none before the first rewrite has ended, nor would a start
/// look into a snapshot; and what was loaded in part is not saved, whoever asks for it. Said on core 0, before the node begins to end.
pub fn may_end(core: &FirstCore<'_>, options: ShutdownOptions) -> bool {
    // While data are being loaded, the file has them.
    let is_partial = !core.view.disk.loading && !core.has_whole_data();
    let has_slots = core.node().cluster.as_deref().is_some_and(|cluster| cluster.state().myself().slots_count() > 0);
    let obstacle = match () {
        // With FAILOVER this is judged when the handover is over.
        () if options.safe && !options.failover && has_slots => "This primary has slots, and the cluster may go down",
        () if core.awaits_base() => "Writing initial AOF",
        () if is_partial && options.save == Some(true) => "The data could not be loaded completely and are not saved",
        () => return true,
    };
    match options.force {
        true => tracing::warn!("{obstacle}. Exit anyway."),
        false => {
            tracing::warn!("{obstacle}, can't exit.");
            log_failure();
        }
    }
    options.force
}

/// Says that the node goes on because its data would be lost.
pub fn log_failure() {
    tracing::warn!("Errors trying to shut down the server. Check the logs for more information.");
}

/// SHUTDOWN [NOSAVE | SAVE] [NOW] [FORCE] [SAFE] [FAILOVER] [ABORT]: no reply but the end of the connection.
///
/// With save points the data are saved first, or with SAVE. A node that cannot save, or whose first append-only files are being made,
/// does not end, unless FORCE says so; then this has a reply.
fn shutdown(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    let Some(options) = options(args)? else {
        if !cx.core.node().persistence.saving.is_shutting_down() {
            return Err(CommandError::text_static("ERR No shutdown in progress."));
        }
        cx.core.effects.push(Effect::CallShutdownOff);
        cx.reply.ok();
        return Ok(());
    };
    if cx.core.scripting.parked.is_busy() && options.save != Some(false) {
        return Err(cx.core.scripting.parked.busy_error());
    }
    tracing::info!("User requested shutdown...");
    let options = with_default_handover(options, &cx.core.view.config);
    if !may_end(&cx.core, options) {
        return Err(CANNOT_END);
    }
    cx.core.effects.push(Effect::Shutdown(options));
    Ok(())
}

/// Prepares DEBUG RESTART on core 0: writes the settings in effect to the configuration file, if there is one.
///
/// # Errors
/// The node is ending already, or would lose data or settings.
pub fn prepare_restart(core: &mut FirstCore<'_>, options: ShutdownOptions) -> CommandResult {
    if core.node().persistence.saving.is_shutting_down() {
        return Err(CommandError::text_static("ERR A shutdown is in progress"));
    }
    tracing::info!("User requested restart...");
    if !may_end(core, options) {
        return Err(CANNOT_END);
    }
    if core.view.facts.config_file.is_empty() { Ok(()) } else { rewrite_file(core) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::ArgsBuf;

    fn parse(line: &str) -> Result<Option<ShutdownOptions>, CommandError> {
        let args: ArgsBuf = line.split(' ').collect();
        options(&args.as_args())
    }

    #[test]
    fn words_that_contradict_each_other_are_a_syntax_error() {
        for line in
            ["shutdown save nosave", "shutdown nosave SAVE", "shutdown abort now", "shutdown x", "shutdown now abort"]
        {
            assert_eq!(parse(line), Err(CommandError::Syntax), "{line}");
        }
        assert_eq!(parse("shutdown ABORT"), Ok(None));
        assert_eq!(parse("shutdown"), Ok(Some(ShutdownOptions::default())));
        let all = ShutdownOptions {
            now: true,
            force: true,
            safe: true,
            failover: true,
            save: Some(true),
            restart_after: None,
        };
        assert_eq!(parse("shutdown save save now FORCE safe Failover"), Ok(Some(all)));
    }
}
