//! What a handler gets.
//!
//! The handler of a data command gets a [`DataContext`]: keys, settings, time, random numbers and the reply. It cannot
//! reach clients, the cluster or replication. Other handlers get a [`Context`], with the whole core, or on core 0 a
//! [`FirstContext`], which also has the node's state. The command's row says which one it is (`row::Run`).

use std::ops::DerefMut;

use super::accounts::rights::Request;
use super::attention;
use super::call::Caller;
use super::client::Client;
use super::core::{Core, FirstCore};
use super::error::CommandError;
use super::long_reads::{self, LongRead};
use super::memory::{CoreMemory, Room, Use, WorkBudget};
use super::origin::Check;
use super::running::RunningCommand;
use super::spec::CommandResult;
use super::table::table;
use super::view::NodeView;
use super::waiters::Wait;
use super::write_log::journal::{Journal, removal};
use crate::base::account::Account;
use crate::base::random::Random;
use crate::base::slot::{Slot, key_slot};
use crate::base::steps;
use crate::config::{Config, NotifyFlags};
use crate::keyspace::{Collection, Happening, Key, Keyspace};
use crate::persistence::aof::format::values::UNLINK_MOVED;
use crate::resp::{Args, Reply};

/// One call of a command that may use the whole core.
pub struct Context<'a, C = &'a mut Core> {
    pub core: C,
    pub caller: Caller,
    pub reply: Reply<'a>,
    /// The slot of all keys of the command, if the gate has computed it. In cluster mode it always has.
    pub slot: Option<Slot>,
    /// The handler has told the journal what to record, so the request itself is not recorded.
    pub(super) is_recorded: bool,
    /// The error that the handler returns has been counted already, because a command of its script has failed with it.
    pub(super) is_error_counted: bool,
}

/// One call of a command on core 0, which may also use the node's state.
pub type FirstContext<'a> = Context<'a, FirstCore<'a>>;

/// One call of a data command. The keyspace has the time (`Keyspace::now`).
pub struct DataContext<'a> {
    pub keyspace: &'a mut Keyspace,
    pub config: &'a Config,
    pub random: &'a mut Random,
    pub reply: Reply<'a>,
    caller: &'a Caller,
    view: &'a NodeView,
    slot: Option<Slot>,
    journal: &'a mut Journal,
    is_recorded: &'a mut bool,
    running: &'a mut RunningCommand,
    memory: &'a CoreMemory,
}

impl<'a> Context<'a> {
    #[inline]
    pub(super) fn new(core: &'a mut Core, caller: Caller, slot: Option<Slot>, reply: Reply<'a>) -> Context<'a> {
        Context { core, caller, reply, slot, is_recorded: false, is_error_counted: false }
    }

    /// The client itself. Only for commands that run on its connection's core.
    ///
    /// # Panics
    /// The row says that the command runs elsewhere, which is a bug.
    pub fn client(&mut self) -> &mut Client {
        self.core.own_client(self.caller.client).expect("a connection command runs where its client is")
    }

    /// Calls a handler that needs the node's state.
    ///
    /// # Errors
    /// Those of the handler. If a bug has brought the call to another core than core 0, the handler does not run.
    #[inline(never)]
    pub(super) fn on_first(&mut self, handler: impl FnOnce(&mut FirstContext<'_>) -> CommandResult) -> CommandResult {
        const WRONG_CORE: CommandError =
            CommandError::text_static("ERR internal error: the command must run on core 0");
        let Context { caller, slot, is_recorded, is_error_counted, .. } = *self;
        let core = self.core.require_first().ok_or(WRONG_CORE)?;
        let mut first = Context { core, caller, reply: self.reply.reborrow(), slot, is_recorded, is_error_counted };
        let result = handler(&mut first);
        self.is_recorded = first.is_recorded;
        self.is_error_counted = first.is_error_counted;
        result
    }
}

impl<C: DerefMut<Target = Core>> Context<'_, C> {
    /// The part of this context that a data command may use.
    #[inline(always)]
    pub fn data(&mut self) -> DataContext<'_> {
        DataContext::new(&mut self.core, &self.caller, self.slot, self.reply.reborrow(), &mut self.is_recorded)
    }

    /// As [`DataContext::key`].
    #[inline]
    pub fn key<'k>(&self, bytes: &'k [u8]) -> Key<'k> {
        key_in(self.slot, bytes)
    }

    /// As [`DataContext::db`].
    #[inline]
    pub fn db(&self) -> usize {
        usize::from(self.caller.db)
    }

    /// As [`DataContext::help`].
    pub fn help(&mut self, container: &str, lines: &[&str]) {
        self.data().help(container, lines);
    }
}

impl<'a> DataContext<'a> {
    /// `is_recorded` is set if the handler tells the journal what to record.
    #[inline(always)]
    pub(super) fn new(
        core: &'a mut Core,
        caller: &'a Caller,
        slot: Option<Slot>,
        reply: Reply<'a>,
        is_recorded: &'a mut bool,
    ) -> DataContext<'a> {
        let Core { keyspace, view, random, log, running, memory, .. } = core;
        let (config, journal) = (&view.config, &mut log.journal);
        DataContext { keyspace, config, random, reply, caller, view, slot, journal, is_recorded, running, memory }
    }

    /// Whether the command has come to this core for the keys of one slot, and may use no others.
    pub fn is_confined(&self) -> bool {
        self.slot.is_some() && !self.caller.needs_all_keys
    }

    /// The budget that a handler checks before it copies or indexes a whole value. `None` if the command must not fail,
    /// because it has run before, or other writes depend on it.
    pub fn work_budget(&self) -> Option<&'a WorkBudget> {
        Some(&self.memory.work).filter(|work| work.may_refuse(self.caller) && self.has_work_limits())
    }

    /// Calls `work` with the index and the key of every `step`th argument from the first one on. Keys are loaded into the
    /// CPU's cache in groups, so that the command does not wait for the memory of each by itself.
    #[inline]
    pub fn for_each_key<'k>(
        &mut self,
        args: &'k Args<'_>,
        step: usize,
        mut work: impl FnMut(&mut Self, usize, Key<'k>),
    ) {
        const GROUP_KEYS: usize = 16;
        // The runtime has loaded the first key.
        if args.len() <= 1 + 2 * step {
            return (1..args.len()).step_by(step).for_each(|index| work(self, index, self.key(&args[index])));
        }
        let mut keys = [Key { bytes: &[], slot: Slot::new(0) }; GROUP_KEYS];
        for first in (1..args.len()).step_by(step * GROUP_KEYS) {
            let indexes = (first..args.len()).step_by(step);
            let count = keys.iter_mut().zip(indexes.clone()).map(|(key, index)| *key = self.key(&args[index])).count();
            self.keyspace.prefetch(self.db(), keys[..count].iter().copied());
            indexes.zip(&keys).for_each(|(index, key)| work(self, index, *key));
        }
    }

    /// Returns a key with its slot, which is computed only if the gate has not done that.
    #[inline(always)]
    pub fn key<'k>(&self, bytes: &'k [u8]) -> Key<'k> {
        key_in(self.slot, bytes)
    }

    /// The database that the client has selected.
    #[inline]
    pub fn db(&self) -> usize {
        usize::from(self.caller.db)
    }

    /// Replies to HELP of a container, which may have been renamed.
    pub fn help(&mut self, container: &str, lines: &[&str]) {
        let name = table().find_recorded(container.as_bytes(), None).map(|command| table().name_of(command));
        let name = String::from_utf8_lossy(name.unwrap_or_default()).to_uppercase();
        self.reply.help(&name, lines);
    }

    /// Whether the user may run this request and read any key with it, also keys that the request does not name.
    pub fn may_read_any_key(&self, args: &Args<'_>) -> bool {
        let allows = |command| {
            let request = Request::new(command, *args, self.caller.db, self.config);
            self.view.accounts.get(self.caller.user).rights.allows_reading_any_key(&request)
        };
        self.view.accounts.trusts(self.caller.user) || table().find_recorded(&args[0], None).is_some_and(allows)
    }

    /// Whether a script has called the command.
    pub fn is_in_script(&self) -> bool {
        self.caller.origin.is_script()
    }

    /// Whether the handler refuses all arguments that are invalid today ([`Check::StrictArguments`]).
    #[inline]
    pub fn has_strict_arguments(&self) -> bool {
        self.caller.origin.applies(Check::StrictArguments)
    }

    /// Whether the limits on the size of a value apply ([`Check::SizeLimits`]).
    #[inline]
    pub fn has_size_limits(&self) -> bool {
        self.caller.origin.applies(Check::SizeLimits)
    }

    /// Whether the handler may refuse work that takes too much memory or time ([`Check::WorkLimits`]).
    #[inline]
    pub fn has_work_limits(&self) -> bool {
        self.caller.origin.applies(Check::WorkLimits)
    }

    /// Whether the command runs for the first time, and so causes its consequences ([`Check::Consequences`]).
    #[inline]
    pub fn causes_consequences(&self) -> bool {
        self.caller.origin.applies(Check::Consequences)
    }

    /// The most bytes that a command may make a string grow to. A replayed command has passed the `proto-max-bulk-len` of
    /// its own time and node, so only a limit against damaged input applies to it.
    #[inline]
    pub fn string_bytes_max(&self) -> u64 {
        const REPLAYED_BYTES_MAX: u64 = 4 << 30;
        let limit = self.config.proto_max_bulk_len;
        if self.has_size_limits() { limit } else { limit.max(REPLAYED_BYTES_MAX) }
    }

    /// The keyspace, and what decides whether a command may make a large allocation in it.
    pub fn keyspace_with_room(&mut self) -> (&mut Keyspace, Room<'_>) {
        let config = self.has_work_limits().then_some(self.config);
        let room = Room::new(config, self.keyspace, self.memory);
        (self.keyspace, room)
    }

    /// Whether this DEL or UNLINK has the spelling by which nodes tell each other that the keys have only moved.
    #[inline]
    pub fn is_spelled_as_move(&self, args: &Args<'_>) -> bool {
        &args[0] == UNLINK_MOVED
    }

    /// Whether a key is removed at once if its new expiry has already passed. Not if another node decides what has
    /// expired, as it also does in `import-mode`.
    #[inline]
    pub fn removes_expired(&self) -> bool {
        let decides_expiry = !self.view.replication.role.is_replica() && !self.view.disk.loading;
        decides_expiry && self.caller.origin.applies(Check::Expiry) && !self.config.import_mode
    }

    /// Ends a handler that has found nothing: its client waits. In a transaction, the client is told at once that nothing
    /// has come.
    pub fn wait(&mut self, wait: Wait) -> CommandResult {
        let _scope = Account::Work.enter();
        match self.caller.must_not_wait {
            true => wait.nothing.write(&mut self.reply),
            // The handler has allocated the original as data.
            false => self.running.wait = Some(wait.clone()),
        }
        Ok(())
    }

    /// Ends a handler that reads the module's value at the key `args[1]`. `read` writes the reply, and pauses between its
    /// steps (`base::steps`). If `may_be_long` says so, and it proves long, it runs in slices and fails after `timeout_ms`, unless that is 0.
    /// Transactions, scripts and clients that cache get their reply at once. `missing` replies if there is no key.
    ///
    /// # Errors
    /// The value has another type, or an error of `read` or `missing`.
    pub fn read_in_slices<T: Collection + 'static>(
        &mut self,
        args: &Args<'_>,
        timeout_ms: u64,
        missing: impl FnOnce(&mut Reply<'_>) -> CommandResult,
        may_be_long: impl FnOnce(&T) -> bool,
        read: impl AsyncFn(&T, &Args<'_>, &mut Reply<'_>) -> CommandResult + 'static,
    ) -> CommandResult {
        let (db, key) = (self.db(), self.key(&args[1]));
        let Some(value) = self.keyspace.read_as::<T>(db, key)? else { return missing(&mut self.reply) };
        // A late reply could follow the invalidation of its key.
        let may_wait = self.running.may_read_long && !self.caller.must_not_wait && !self.caller.tracks;
        if !(may_wait && may_be_long(value)) {
            return steps::complete(read(value, args, &mut self.reply));
        }
        let mut buffer = self.reply.new_buffer();
        let tried =
            long_reads::try_at_once(self.memory, read(value, args, &mut Reply::new(&mut buffer, self.reply.version())));
        if let Some(result) = tried {
            return result.map(|()| self.reply.append(&mut buffer));
        }
        if buffer.is_cut_off() {
            self.reply.append(&mut buffer);
            return Ok(());
        }
        let copy = self.keyspace.share_value(db, key).expect("the value of a module has just been read");
        // It needs no reservation: the other cores hear of each of its slices.
        self.reply.allow_memory(self.memory.work.limit_bytes(Use::Reply));
        self.running.long_read = Some(LongRead::new(copy, args, &self.reply, timeout_ms, read));
        Ok(())
    }

    /// Makes clients that wait for this key run their commands again, although its value has not changed.
    pub fn wake_waiters(&mut self, key: &[u8]) {
        self.keyspace.note(self.db(), key, Happening::Stirred);
    }

    /// Publishes an event of a key of the selected database, if its class is switched on. `class` is a constant of
    /// `NotifyFlags`.
    #[inline]
    pub fn notify(&mut self, class: u32, event: &'static str, key: &[u8]) {
        self.notify_in(self.db(), class, event, key);
    }

    /// Like [`DataContext::notify`], for a key of any database.
    #[inline]
    pub fn notify_in(&mut self, db: usize, class: u32, event: &'static str, key: &[u8]) {
        if self.config.notify_keyspace_events.has(class) {
            self.keyspace.note(db, key, Happening::Event { class, event });
        }
    }

    /// Like [`DataContext::notify`], for an event of a hash that concerns these fields.
    #[inline]
    pub fn notify_fields<'f>(&mut self, event: &'static str, key: &[u8], fields: impl IntoIterator<Item = &'f [u8]>) {
        if self.config.notify_keyspace_events.has(NotifyFlags::HASH) {
            self.note_fields(event, key, &mut fields.into_iter());
        }
    }

    #[cold]
    fn note_fields(&mut self, event: &'static str, key: &[u8], fields: &mut dyn Iterator<Item = &[u8]>) {
        let fields = if self.notifies_fields() { fields.map(Box::from).collect() } else { Box::default() };
        self.keyspace.note(self.db(), key, Happening::FieldEvent { event, fields });
    }

    /// Whether any channel names the fields that [`DataContext::notify_fields`] is given.
    #[inline]
    pub fn notifies_fields(&self) -> bool {
        self.config.notify_keyspace_events.has_any(NotifyFlags::SUBKEYS)
    }

    /// Whether changes are recorded. Only then is it worth making the words for [`DataContext::journal_as`].
    #[inline]
    pub fn journals(&self) -> bool {
        self.journal.is_on()
    }

    /// Records a command in place of the request. Several calls record several commands. A handler needs this if running
    /// the request again might have another result.
    pub fn journal_as(&mut self, words: &[&[u8]]) {
        self.journal_words(words.iter().copied());
    }

    #[inline]
    fn journal_words<'w>(&mut self, words: impl ExactSizeIterator<Item = &'w [u8]>) {
        if self.journals() {
            let _scope = Account::Work.enter();
            if self.keyspace.has_notes() {
                attention::record_expired(self.keyspace, self.journal, self.config);
            }
            *self.is_recorded = true;
            self.journal.record_of_call(self.caller, words);
        }
    }

    /// Like [`DataContext::journal_as`], for a command in any database.
    pub fn journal_in(&mut self, db: usize, words: &[&[u8]]) {
        if self.journals() {
            let _scope = Account::Work.enter();
            attention::record_expired(self.keyspace, self.journal, self.config);
            *self.is_recorded = true;
            // Databases are numbered with 16 bits.
            self.journal.record_of_call(&Caller { db: db as u16, ..*self.caller }, words.iter().copied());
        }
    }

    /// Like [`DataContext::journal_as`], but not in one transaction with the commands recorded before, unless the client
    /// runs one. A replica that does not know this command would drop the whole transaction.
    pub fn journal_apart(&mut self, words: &[&[u8]]) {
        let _scope = Account::Work.enter();
        self.journal.close_unit();
        self.journal_as(words);
    }

    /// Whether a slot migration reads the journal.
    pub fn has_taps(&self) -> bool {
        self.journal.has_taps()
    }

    /// Records a command for the targets of slot migrations alone.
    pub fn journal_for_taps(&mut self, words: &[&[u8]]) {
        let _scope = Account::Work.enter();
        self.journal.tap_words(self.caller.db, words.iter().copied());
    }

    /// Like [`DataContext::journal_as`], with a number as the last word.
    pub fn journal_as_number(&mut self, words: &[&[u8]], number: i64) {
        if self.journals() {
            let mut digits = itoa::Buffer::new();
            let last = digits.format(number).as_bytes();
            self.journal_words((0..words.len() + 1).map(|at| words.get(at).copied().unwrap_or(last)));
        }
    }

    /// Like [`DataContext::journal_as_number`], for the only command that the request `args` records. Its large arguments are
    /// not copied.
    pub fn journal_sharing(&mut self, args: &Args<'_>, words: &[&[u8]], number: i64) {
        if args.shared_buffers().is_empty() || !self.journals() {
            return self.journal_as_number(words, number);
        }
        let _scope = Account::Work.enter();
        attention::record_expired(self.keyspace, self.journal, self.config);
        *self.is_recorded = true;
        let mut digits = itoa::Buffer::new();
        let words = [words, &[digits.format(number).as_bytes()]].concat();
        self.journal.record_sharing(self.caller, &words, args.shared_buffers());
    }

    /// Like [`DataContext::journal_as`], for a key that is gone.
    pub fn journal_as_removal(&mut self, key: &[u8], in_background: bool) {
        self.journal_as(&[removal(in_background), key]);
    }

    /// Records the request with other words at some of its indexes.
    pub fn journal_with(&mut self, args: &Args<'_>, replaced: &[(usize, &[u8])]) {
        if self.journals() {
            let mut words: Vec<&[u8]> = args.iter().collect();
            replaced.iter().for_each(|(at, word)| words[*at] = word);
            self.journal_as(&words);
        }
    }

    /// Keeps the request out of the journal.
    #[inline]
    pub fn journal_nothing(&mut self) {
        *self.is_recorded = true;
    }
}

#[inline(always)]
fn key_in(slot: Option<Slot>, bytes: &[u8]) -> Key<'_> {
    Key { bytes, slot: slot.unwrap_or_else(|| key_slot(bytes)) }
}
