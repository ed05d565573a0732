//! `slotcore cluster restore`. It reads all files up to three times: to check them, to look for conflicts, and to load them.

use std::path::PathBuf;

use super::definitions::{Differences, Wanted};
use super::indexes::Indexes;
use super::inputs::{Contents, Input};
use super::loader::{CONFLICT_ADVICE, Loader, Mode, count_keys, label_of_differing};
use super::pipeline::Pipeline;
use super::splitter::Item;
use super::{keys, megabytes, origins};
use crate::admin::Failure;
use crate::admin::arguments::Settings;
use crate::admin::arguments::copy::{Existing, RestoreOptions};
use crate::admin::client::HostPort;
use crate::admin::output::{Output, count};

/// A restore whose files are checked.
struct Restore<'a> {
    entry: &'a HostPort,
    options: &'a RestoreOptions,
    inputs: Vec<Input>,
    contents: Contents,
    wanted: Wanted,
    differences: Differences,
}

/// Loads what `paths` stand for ([`origins::find`]) into the cluster or server behind `entry`.
///
/// # Errors
/// A file is missing or damaged, no key matches, or there are conflicts: then nothing was written. Or those of the loader.
pub fn restore(
    entry: &HostPort,
    paths: &[PathBuf],
    options: &RestoreOptions,
    settings: &Settings,
    output: &mut Output,
) -> Result<(), Failure> {
    let mut found = Vec::new();
    for path in paths {
        found.extend(origins::find(path, output)?);
    }
    let inputs = found.into_iter().map(|origin| Input::of(origin, output)).collect::<Result<Vec<_>, _>>()?;
    let mut pipeline = Pipeline::open(entry, &settings.credentials, settings.wait)?;
    let contents = check_files(&inputs, options, output)?;
    let mut wanted = contents.definitions(options, output)?;
    let differences = wanted.compare(options, &mut pipeline)?;
    let restore = Restore { entry, options, inputs, contents, wanted, differences };

    if options.is_dry_run || options.load.existing == Existing::Refuse {
        pipeline = restore.preview(pipeline, output)?;
    }
    if options.is_dry_run {
        output.line("[OK] This was a dry run, and nothing was written.");
        return Ok(());
    }
    restore.write(pipeline, output)
}

fn check_files(inputs: &[Input], options: &RestoreOptions, output: &mut Output) -> Result<Contents, Failure> {
    let total_bytes = total_bytes(inputs);
    output.begin(&format!("Checking {}, {}", count(inputs.len(), "file"), megabytes(total_bytes)));
    let mut contents = Contents::default();
    let mut done_bytes = 0;
    for input in inputs {
        input.check(options, &mut contents, |bytes| {
            done_bytes += bytes;
            output.bar(done_bytes as f64 / total_bytes as f64, &format!("{} checked", megabytes(done_bytes)));
        })?;
    }
    if options.is_for_keys_only() {
        let others = keys(contents.unchosen_count);
        if contents.chosen_count == 0 {
            return Err(Failure::line(format!("--cluster-match chooses no key, and leaves out {others}")));
        }
        output.line(&format!("--cluster-match chooses {}, and leaves out {others}.", keys(contents.chosen_count)));
    }
    Ok(contents)
}

fn total_bytes(inputs: &[Input]) -> u64 {
    inputs.iter().map(|input| input.bytes).sum::<u64>().max(1)
}

impl Restore<'_> {
    /// Compares the chosen keys with the target's, and writes nothing. A dry run prints the result.
    ///
    /// # Errors
    /// There are conflicts, or those of the loader.
    fn preview(&self, pipeline: Pipeline, output: &mut Output) -> Result<Pipeline, Failure> {
        let mut loader = self.loader(pipeline, Mode::Preview)?;
        let existing = self.options.load.existing;
        if self.options.is_dry_run || loader.keys_before() > 0 {
            output.begin(&format!("Comparing with {}", self.entry));
            self.load_keys(&mut loader, output)?;
        }
        if self.options.is_dry_run {
            loader.tally.print(Mode::Preview, existing, output);
            self.print_differences(output);
        }
        let differing = &loader.tally.differing;
        let mut conflicts = Vec::from_iter((!differing.is_empty()).then(|| differing.described(["key", "keys"])));
        if !self.options.is_for_keys_only() {
            conflicts.extend(self.differences.conflicts());
        }
        if conflicts.is_empty() || existing != Existing::Refuse {
            return Ok(loader.pipeline);
        }
        let lines = conflicts.iter().map(|things| format!("the target has {things} with other contents"));
        Err(Failure::Failed(lines.chain([format!("nothing was written; {CONFLICT_ADVICE}")]).collect()))
    }

    /// Writes all that was chosen, and verifies that.
    fn write(&self, pipeline: Pipeline, output: &mut Output) -> Result<(), Failure> {
        output.begin(&format!("Restoring into {}", self.entry));
        let mut loader = self.write_once(pipeline, output)?;
        if let Some(node) = loader.history.doubted() {
            // A second pass compares every key that the target has, and adds the others.
            output.warning(&format!(
                "{node} has restarted or was replaced, and may have lost keys; going over all again"
            ));
            loader = self.write_once(loader.pipeline, output)?;
        }
        self.print_differences(output);
        loader.verify_writes()?;
        let found = count_keys(&mut loader.pipeline)?.total;
        output.line(&format!("[OK] The writes are verified. The target has {}.", keys(found)));
        Ok(())
    }

    fn write_once(&self, pipeline: Pipeline, output: &mut Output) -> Result<Loader, Failure> {
        let mut loader = self.loader(pipeline, Mode::Restore)?;
        loader.load_definitions(&self.wanted)?;
        self.load_keys(&mut loader, output)?;
        loader.report(output)?;
        loader.update_history()?;
        Ok(loader)
    }

    /// A loader for a target that has the databases of the chosen keys.
    fn loader(&self, pipeline: Pipeline, mode: Mode) -> Result<Loader, Failure> {
        let mut loader = Loader::new(pipeline, self.options.load, Indexes::default(), mode)?;
        loader.check_databases(self.contents.databases.iter().copied())?;
        Ok(loader)
    }

    /// Hands the chosen keys of all files to the loader.
    fn load_keys(&self, loader: &mut Loader, output: &mut Output) -> Result<(), Failure> {
        let total_bytes = total_bytes(&self.inputs);
        let mut done_bytes = 0;
        for input in &self.inputs {
            let mut splitter = input.splitter().for_loader();
            input
                .read(|chunk| {
                    splitter.take(chunk, |item| match item {
                        Item::Key(record, _) if self.options.chooses(&record.key) => loader.load(&item, &input.slots),
                        _ => Ok(()),
                    })?;
                    done_bytes += chunk.len() as u64;
                    output.bar(done_bytes as f64 / total_bytes as f64, &loader.progress());
                    loader.poll()?;
                    loader.watch()
                })
                .inspect_err(|_| loader.remove_partial_values())?;
            splitter.finish()?;
            // If the next file has the same key, it then finds that in the target.
            loader.settle()?;
        }
        Ok(())
    }

    /// Says what becomes of the libraries, indexes and aliases in which the target differs.
    fn print_differences(&self, output: &mut Output) {
        let RestoreOptions { is_dry_run, load, .. } = *self.options;
        if self.options.is_for_keys_only() {
            let lacking = "Not restored with --cluster-match, and missing in the target";
            let differing = "Not restored with --cluster-match, and different in the target";
            self.differences.print(Some(lacking), differing, output);
        } else {
            let differing = label_of_differing(is_dry_run, load.existing);
            self.differences.print(is_dry_run.then_some("Would be added"), differing, output);
        }
    }
}
