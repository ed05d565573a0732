use super::*;
use crate::base::core_id::CoreSet;
use crate::persistence::aof::books::FileSize;
use crate::persistence::aof::orders::{AppendFile, Boundary};

fn cores() -> [CoreId; 2] {
    [0, 1].map(CoreId::new)
}

/// A node with two cores whose files are on.
struct Bench {
    files: Files,
    books: AppendOnly,
    config: Config,
    facts: Facts,
}

impl Bench {
    fn new() -> Bench {
        let mut bench = Bench::after_loading();
        cores().into_iter().for_each(|core| _ = bench.report(core, FileReport::Opened));
        bench
    }

    /// The cores have been sent their files.
    fn after_loading() -> Bench {
        let config = Config { appendonly: true, ..Config::default() };
        let facts = Facts { writers_count: 2, may_save: true, ..Facts::default() };
        let mut bench = Bench { files: Files::default(), books: AppendOnly::default(), config, facts };
        bench.step(|files, cx| files.start(cx, FolderFacts::default()));
        bench
    }

    fn step(&mut self, event: impl FnOnce(&mut Files, &mut Context<'_, ()>)) -> Vec<Action<()>> {
        let mut cx = Context { books: &mut self.books, config: &self.config, facts: self.facts, actions: Vec::new() };
        event(&mut self.files, &mut cx);
        cx.actions
    }

    /// Returns the job that the report begins.
    fn report(&mut self, core: CoreId, report: FileReport) -> Option<FolderJob> {
        job_of(self.step(|files, cx| files.reported(cx, core, report)))
    }

    fn end_job(&mut self, succeeds: bool) {
        let result = succeeds.then(|| Made { files: Vec::new(), base_bytes: 0 }).ok_or_else(|| "full".to_owned());
        self.step(|files, cx| files.job_ended(cx, FolderFacts::default(), result));
    }

    /// Reports that the records before a boundary are written. Returns how a spare file is handed out for that.
    fn report_written(&mut self, core: CoreId, boundary: Boundary, end: FileEnd) -> Option<Succession> {
        let actions = self.step(|files, cx| files.reported(cx, core, FileReport::IsWritten(boundary, end)));
        actions
            .into_iter()
            .find_map(|one| if let Action::GiveSpareFile { succession, .. } = one { Some(succession) } else { None })
    }

    /// Begins a rewrite, at whose cut both cores switch.
    fn begin_rewrite(&mut self, has_spare_files: bool) {
        self.books.schedule();
        self.step(|files, cx| assert!(files.begin_due_rewrite(cx)));
        self.end_job(has_spare_files);
        let place = RewritePlace { folder: "aof".into(), name: "temp".to_owned(), first: 3 };
        self.step(|files, cx| files.folder_opened(cx, Ok((FolderFacts::default(), place))));
        for core in cores() {
            assert_eq!(self.report(core, FileReport::Switched { kind: SwitchKind::Cut, number: 1 }), None);
        }
    }
}

fn job_of(actions: Vec<Action<()>>) -> Option<FolderJob> {
    actions.into_iter().find_map(|action| if let Action::Work(job) = action { Some(job) } else { None })
}

#[test]
fn files_that_grow_by_an_import_are_rewritten_after_it() {
    let mut bench = Bench::after_loading();
    cores().into_iter().for_each(|core| _ = bench.report(core, FileReport::Opened));
    bench.books.core_size(CoreId::FIRST, FileSize { size_bytes: 1 << 30, base_bytes: 1, flush_bytes: 0 });
    for is_importing in [true, false] {
        bench.facts.is_importing = is_importing;
        bench.step(|files, cx| assert_eq!(files.begin_due_rewrite(cx), !is_importing));
    }
}

#[test]
fn no_rewrite_begins_before_every_core_has_its_file() {
    let mut bench = Bench::after_loading();
    bench.books.schedule();
    for core in cores() {
        bench.step(|files, cx| assert!(!files.begin_due_rewrite(cx)));
        bench.report(core, FileReport::Opened);
    }
    bench.step(|files, cx| assert!(files.begin_due_rewrite(cx)));
}

#[test]
fn without_spare_files_new_ones_are_named_only_when_all_old_ones_are_whole() {
    let mut bench = Bench::new();
    bench.begin_rewrite(false);
    assert_eq!(bench.report(cores()[1], FileReport::IsDurable(Boundary::Switch(1))), None);
    let job = bench.report(cores()[0], FileReport::IsDurable(Boundary::Switch(1)));
    assert_eq!(job, Some(FolderJob::Add { cores: cores().to_vec(), is_named: true }));
}

#[test]
fn cores_go_back_to_their_files_when_the_rewrite_fails() {
    let mut bench = Bench::new();
    bench.begin_rewrite(false);
    let actions = bench.step(|files, cx| {
        files.base_is_written(cx, Some(false));
        files.advance(cx);
    });
    let backs = actions.iter().filter(|action| matches!(action, Action::Order { order: FileOrder::GoBack, .. }));
    assert_eq!(backs.count(), 2);
    assert!(actions.iter().any(|action| matches!(action, Action::Delete(path) if path.ends_with("temp"))));
    assert!(!bench.files.are_pending());
}

#[test]
fn a_taker_gets_its_file_when_the_givers_are_safe() {
    let mut bench = Bench::new();
    bench.files.expect_givers(7, CoreSet::first(1));
    bench.report(cores()[1], FileReport::Switched { kind: SwitchKind::HandOver(7), number: 1 });
    assert_eq!(bench.report(cores()[1], FileReport::IsDurable(Boundary::Switch(1))), None);
    let job = bench.report(cores()[0], FileReport::IsDurable(Boundary::SlotsLeft(7)));
    assert_eq!(job, Some(FolderJob::Add { cores: vec![cores()[1]], is_named: true }));
    let file = AppendFile { sequence: 3, ..AppendFile::<()>::default() };
    bench.step(|files, cx| files.job_ended(cx, FolderFacts::default(), Ok(Made { files: vec![file], base_bytes: 0 })));
    assert!(!bench.files.does_taker_wait());
}

#[test]
fn only_a_long_series_of_flushes_leaves_enough_files_for_a_rewrite() {
    for (increments_count, is_scheduled) in [(65, false), (128, false), (129, true)] {
        let mut bench = Bench::new();
        bench.config.aof_timestamp_enabled = true;
        bench.files.keep_flushed_base(b"base".to_vec());
        for core in cores() {
            bench.report(core, FileReport::Switched { kind: SwitchKind::Flush, number: 1 });
        }
        for core in cores() {
            bench.report(core, FileReport::IsDurable(Boundary::Switch(1)));
        }
        let folder = FolderFacts { increments_count, ..FolderFacts::default() };
        bench.step(|files, cx| files.job_ended(cx, folder, Ok(Made { files: Vec::new(), base_bytes: 0 })));
        assert_eq!(bench.books.is_scheduled() || bench.books.is_rewriting(), is_scheduled, "{increments_count}");
    }
}

#[test]
fn with_timestamps_a_flush_follows_the_old_files_once_they_are_whole() {
    let mut bench = Bench::new();
    (bench.config.aof_timestamp_enabled, bench.facts.now_s) = (true, 77);
    bench.files.keep_flushed_base(b"base".to_vec());
    for core in cores() {
        assert_eq!(bench.report(core, FileReport::Switched { kind: SwitchKind::Flush, number: 1 }), None);
    }
    bench.facts.now_s = 78;
    assert_eq!(bench.report(cores()[0], FileReport::IsDurable(Boundary::Switch(1))), None);
    let job = bench.report(cores()[1], FileReport::IsDurable(Boundary::Switch(1)));
    assert_eq!(job, Some(FolderJob::AddFlush { time_s: 77, cores: cores().to_vec() }));
}

#[test]
fn a_node_that_ends_tries_once_more_to_make_a_file() {
    let mut bench = Bench::new();
    bench.files.keep_flushed_base(b"base".to_vec());
    cores()
        .iter()
        .for_each(|core| _ = bench.report(*core, FileReport::Switched { kind: SwitchKind::Flush, number: 1 }));
    let fail = |bench: &mut Bench| {
        bench.step(|files, cx| files.job_ended(cx, FolderFacts::default(), Err("full".to_owned())));
    };
    fail(&mut bench);
    assert_eq!(job_of(bench.step(Files::end_with_node)), None);
    bench.step(|files, cx| assert!(!files.lets_node_end(cx)));
    bench.facts.now_ms = LAST_TRIES_MS;
    assert!(matches!(job_of(bench.step(Files::advance)), Some(FolderJob::Replace { .. })));
    bench.step(|files, cx| assert!(!files.lets_node_end(cx)));
    fail(&mut bench);
    bench.step(|files, cx| assert!(files.lets_node_end(cx)));
}

#[test]
fn a_core_gets_its_spare_file_when_its_old_one_is_written() {
    let mut bench = Bench::new();
    bench.begin_rewrite(true);
    let end = FileEnd { sequence: 1, length_bytes: 90 };
    for core in cores() {
        let expected = Succession::Overlaps { predecessors: vec![end], awaits_givers: false };
        assert_eq!(bench.report_written(core, Boundary::Switch(1), end), Some(expected));
    }
    let jobs = cores().map(|core| bench.report(core, FileReport::IsDurable(Boundary::Switch(1))));
    assert_eq!(jobs, [None, Some(FolderJob::Settle)]);
}

#[test]
fn the_end_of_a_switch_is_noted_again_after_a_failure() {
    let mut bench = Bench::new();
    bench.step(|files, cx| files.begin_job(cx, FolderJob::Settle));
    let folder = FolderFacts { is_switching: true, ..FolderFacts::default() };
    assert_eq!(job_of(bench.step(|files, cx| files.job_ended(cx, folder, Err("full".to_owned())))), None);
    bench.facts.now_ms += RETRY_AFTER_MS;
    assert_eq!(job_of(bench.step(|files, cx| files.advance(cx))), Some(FolderJob::Settle));
}

#[test]
fn the_stop_line_is_added_when_tails_are_turned_on_and_a_failure_refuses_no_write() {
    let mut bench = Bench::new();
    let folder = FolderFacts { stop_line_due_ms: Some(0), ..FolderFacts::default() };
    bench.files.folder = Some(folder);
    bench.config.aof_tail = false;
    assert_eq!(job_of(bench.step(|files, cx| files.advance(cx))), None);
    bench.config.aof_tail = true;
    assert_eq!(job_of(bench.step(|files, cx| files.advance(cx))), Some(FolderJob::AddStopLine));
    assert_eq!(job_of(bench.step(|files, cx| files.job_ended(cx, folder, Err("full".to_owned())))), None);
    assert!(bench.books.failure().is_none());
    bench.facts.now_ms += 60_000;
    assert_eq!(job_of(bench.step(|files, cx| files.advance(cx))), Some(FolderJob::AddStopLine));
}

#[test]
fn a_taker_gets_its_spare_file_when_the_givers_have_written() {
    let (mut bench, [giver, taker]) = (Bench::new(), cores());
    bench.step(|files, cx| assert!(!files.prepare_relocation(cx, 7, CoreSet::of(taker))));
    bench.end_job(true);
    bench.step(|files, cx| assert!(files.prepare_relocation(cx, 7, CoreSet::of(taker))));
    bench.files.expect_givers(7, CoreSet::of(giver));
    bench.report(taker, FileReport::Switched { kind: SwitchKind::HandOver(7), number: 1 });
    let ends = [1, 2].map(|sequence| FileEnd { sequence, length_bytes: 90 });
    assert_eq!(bench.report_written(taker, Boundary::Switch(1), ends[1]), None);
    let expected = Succession::Overlaps { predecessors: ends.to_vec(), awaits_givers: true };
    assert_eq!(bench.report_written(giver, Boundary::SlotsLeft(7), ends[0]), Some(expected));
    assert_eq!(bench.report(taker, FileReport::IsDurable(Boundary::Switch(1))), None);
    let actions = bench.step(|files, cx| files.reported(cx, giver, FileReport::IsDurable(Boundary::SlotsLeft(7))));
    assert!(matches!(
        actions[..],
        [Action::Order { order: FileOrder::GiversAreDurable, .. }, Action::Work(FolderJob::Settle)]
    ));
}
