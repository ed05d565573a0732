//! What replicas say: REPLCONF, PSYNC and SYNC.

use crate::base::hex::HexId;
use crate::base::member::CopyId;
use crate::base::number::parse_i64;
use crate::base::version::REDIS_VERSION;
use crate::base::words::split_words;
use crate::engine::accounts::UserId;
use crate::engine::arguments::{integer, is_word};
use crate::engine::client::CloseReason;
use crate::engine::context::Context;
use crate::engine::core::Effect;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Arity, CommandResult, Flags, Group, Keys, Trait};
use crate::persistence::rdb::file::{self, FileFacts};
use crate::persistence::rdb::{Checksum, Dialect, Encoder};
use crate::replication::replicas::{PeerLogin, PeerRole, SnapshotFilter, SyncRequest};
use crate::replication::screen::ReplicaKind;
use crate::resp::Args;

/// Longest address that REPLCONF ip-address takes (NI_MAXHOST).
const ADDRESS_BYTES_MAX: usize = 1025;

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "psync",
        arity: Arity::AtLeast(3),
        flags: Flags::ADMIN.and(Flags::NOSCRIPT).and(Flags::NO_ASYNC_LOADING).and(Flags::NO_MULTI),
        traits: &[Trait::SetsUpConnection, Trait::AllowedOnReplicaLink, Trait::NeverBusy],
        keys: Keys::None,
        group: Group::Server,
        since: "2.8.0",
        summary: "Makes the client a replica that goes on behind a place of a history.",
        complexity: "",
        syntax: "replicationid offset",
        run: Run::OnConnection(psync),
    },
    CommandRow {
        name: "sync",
        arity: Arity::Exactly(1),
        flags: Flags::ADMIN.and(Flags::NOSCRIPT).and(Flags::NO_ASYNC_LOADING).and(Flags::NO_MULTI),
        traits: &[Trait::SetsUpConnection, Trait::AllowedOnReplicaLink],
        keys: Keys::None,
        group: Group::Server,
        since: "1.0.0",
        summary: "Makes the client a replica that begins with a snapshot.",
        complexity: "",
        syntax: "",
        run: Run::OnConnection(sync),
    },
    CommandRow {
        name: "replconf",
        arity: Arity::AtLeast(1),
        flags: Flags::ADMIN.and(Flags::NOSCRIPT).and(Flags::LOADING).and(Flags::STALE).and(Flags::ALLOW_BUSY),
        traits: &[Trait::SetsUpConnection, Trait::AllowedOnReplicaLink],
        keys: Keys::None,
        group: Group::Server,
        since: "3.0.0",
        summary: "What a replica says of itself and of what it has.",
        complexity: "O(1)",
        syntax: "",
        run: Run::OnConnection(replconf),
    },
];

/// PSYNC replicationid offset [FAILOVER]. The runtime answers.
fn psync(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    let offset = integer(&args[2])?;
    // The first byte that it misses, counted from 1.
    let place = offset.checked_sub(1).and_then(|place| u64::try_from(place).ok());
    let takes_over = args.get(3).is_some_and(|word| is_word(word, "FAILOVER"));
    let id_text = args[1].to_vec();
    let id = HexId::parse(&id_text.to_ascii_lowercase());
    ask(cx, SyncRequest::Psync { id, id_text, place, takes_over })
}

/// SYNC.
fn sync(cx: &mut Context<'_>, _: &Args<'_>) -> CommandResult {
    ask(cx, SyncRequest::Sync)
}

fn ask(cx: &mut Context<'_>, request: SyncRequest) -> CommandResult {
    let client = cx.client();
    if client.is_replica || client.monitor {
        return Ok(());
    }
    match client.replica_facts.as_ref().and_then(|facts| facts.filter.filter(|_| facts.rdb_only)) {
        Some(filter) => send_filtered(cx, filter, request == SyncRequest::Sync),
        None => cx.core.effects.push(Effect::Sync { client: cx.caller.client, request }),
    }
    Ok(())
}

/// Sends a snapshot without keys, which needs no cut, and ends the connection. Who wants the stream too gets all keys.
fn send_filtered(cx: &mut Context<'_>, filter: SnapshotFilter, is_old: bool) {
    let facts = FileFacts {
        server_version: REDIS_VERSION,
        created_s: cx.core.time.clock.unix().seconds(),
        used_memory: 0,
        replication: None,
        aof_base: false,
        slot_imports: Vec::new(),
    };
    let (mut bytes, mut encoder) = (Vec::new(), Encoder::new(cx.core.view.config.rdbcompression));
    file::header(&facts, &mut bytes);
    if filter == SnapshotFilter::Functions {
        let libraries = cx.core.scripting.libraries().iter();
        libraries.for_each(|library| file::function(&library.code, &mut encoder, &mut bytes));
    }
    let mut checksum = Checksum::new();
    checksum.update(&bytes);
    file::footer(Some(checksum), &mut bytes);
    if !is_old {
        cx.reply.simple(&format!("FULLRESYNC {} 0", HexId::ZEROS));
    }
    cx.reply.raw(format!("${}\r\n", bytes.len()).as_bytes());
    cx.reply.raw(&bytes);
    cx.core.effects.push(Effect::Close { index: cx.caller.client.index, reason: CloseReason::AfterReply });
}

/// The value of REPLCONF rdb-filter-only: names with blanks between them.
fn parse_filter(value: &[u8]) -> Result<SnapshotFilter, CommandError> {
    let names = split_words(value).ok_or(CommandError::text_static("ERR Missing rdb-filter-only values"))?;
    match names.iter().find(|name| !is_word(name, "FUNCTIONS")) {
        Some(other) => Err(CommandError::quoting("ERR Unsupported rdb-filter-only option: ", other, "")),
        None if names.is_empty() => Ok(SnapshotFilter::Nothing),
        None => Ok(SnapshotFilter::Functions),
    }
}

/// The value of an option that is 0 or 1.
fn parse_switch(value: &[u8]) -> Result<bool, CommandError> {
    match parse_i64(value).ok_or(CommandError::NotAnInteger)? {
        number @ 0..=1 => Ok(number == 1),
        _ => Err(CommandError::text_static("ERR value is out of range, value must between 0 and 1")),
    }
}

/// REPLCONF option value [option value ...].
fn replconf(cx: &mut Context<'_>, args: &Args<'_>) -> CommandResult {
    if args.len().is_multiple_of(2) {
        return Err(CommandError::Syntax);
    }
    let mut facts = cx.client().replica_facts.take().unwrap_or_default();
    let master_user: &[u8] =
        if cx.core.view.config.masteruser.is_empty() { b"default" } else { &cx.core.view.config.masteruser };
    facts.login = match cx.caller.user {
        UserId::MEMBER => PeerLogin::Ticket,
        user if *cx.core.view.accounts.get(user).name == *master_user => PeerLogin::MasterUser,
        _ => PeerLogin::Other,
    };
    let mut at = 1;
    let outcome = loop {
        let (Some(option), Some(value)) = (args.get(at), args.get(at + 1)) else { break Ok(true) };
        match option.to_ascii_lowercase().as_slice() {
            b"listening-port" => match parse_i64(value).map(u16::try_from) {
                Some(Ok(port)) => facts.name_port(port),
                _ => break Err(CommandError::NotAnInteger),
            },
            b"ip-address" if value.len() < ADDRESS_BYTES_MAX => facts.address = value.to_vec(),
            b"ip-address" => {
                let line =
                    format!("ERR REPLCONF ip-address provided by replica instance is too long: {} bytes", value.len());
                break Err(CommandError::formatted(line));
            }
            b"capa" if is_word(value, "EOF") => facts.eof = true,
            b"capa" if is_word(value, "PSYNC2") => facts.psync2 = true,
            b"capa" if is_word(value, "ONLY-READS") => facts.role = PeerRole::Reader,
            b"capa" if is_word(value, "SLOT-STATES") => facts.slot_states = true,
            // Only Redis 8 has the first of these, and only slotcore the second.
            b"capa" if is_word(value, "RDB-CHANNEL-REPL") => {
                (facts.dialect, facts.kind) = (Some(Dialect::Redis8), ReplicaKind::Redis8);
                facts.channel.takes_redis = true;
            }
            b"capa" if is_word(value, "FIELD-EXPIRY") => {
                (facts.dialect, facts.kind) = (Some(Dialect::Redis8), ReplicaKind::Complete);
            }
            b"capa" if is_word(value, "DUAL-CHANNEL") => facts.channel.takes_valkey = true,
            // Capabilities that we do not know are no concern of ours.
            b"capa" => facts.modules.note_capability(value),
            b"set-cluster-node-id" => match HexId::parse(value) {
                Some(id) => facts.node_id = Some(id),
                None => break Err(CommandError::quoting("ERR Unknown node ", value, "")),
            },
            // Valkey's replicas say it. So do those of slotcore and its import, after their capabilities.
            b"version" if facts.dialect.is_none() && is_valkey_9(value) => {
                (facts.dialect, facts.kind) = (Some(Dialect::Valkey9), ReplicaKind::Valkey9);
            }
            b"version" => {}
            b"rdb-only" => match parse_switch(value) {
                Ok(is_on) => facts.rdb_only = is_on,
                Err(error) => break Err(error),
            },
            b"rdb-channel" => match parse_switch(value) {
                Ok(is_on) => facts.channel.is_second = is_on,
                Err(error) => break Err(error),
            },
            name @ (b"main-ch-client-id" | b"set-rdb-client-id") => match parse_i64(value).map(u64::try_from) {
                Some(Ok(id)) if name.starts_with(b"main") => facts.channel.main_client_id = Some(id),
                Some(Ok(id)) => facts.channel.snapshot_client_id = Some(id),
                _ => break Err(CommandError::NotAnInteger),
            },
            b"compression" if !is_word(value, "ZSTD") => {
                break Err(CommandError::quoting("ERR Unsupported compression: ", value, ""));
            }
            b"compression" if cx.core.view.config.repl_compression => facts.channel.is_compressed = true,
            b"compression" => break Err(CommandError::text_static("ERR repl-compression is no on the master")),
            b"rdb-filter-only" => match parse_filter(value) {
                Ok(filter) => facts.filter = Some(filter),
                Err(error) => break Err(error),
            },
            // Neither has an answer: they are part of the stream.
            b"ack" => {
                acked(cx, args);
                break Ok(false);
            }
            b"getack" => break Ok(false),
            other => break Err(CommandError::quoting("ERR Unrecognized REPLCONF option: ", other, "")),
        }
        at += 2;
    };
    cx.client().replica_facts = Some(facts);
    if outcome? {
        cx.reply.ok();
    }
    Ok(())
}

/// Whether a version such as `9.1.0` is 9 or later.
fn is_valkey_9(version: &[u8]) -> bool {
    version.split(|byte| *byte == b'.').next().and_then(parse_i64).is_some_and(|major| major >= 9)
}

/// REPLCONF ACK place [FACK place] [COPY id SAFE place]: what a replica has applied, what of it is on its disk, and what
/// counts for the in-sync set. A negative place only asks for the stream, before the snapshot is loaded.
fn acked(cx: &mut Context<'_>, args: &Args<'_>) {
    let place = |at: usize| args.get(at).and_then(parse_i64).and_then(|place| u64::try_from(place).ok());
    let has_durable = args.get(3).is_some_and(|word| is_word(word, "FACK"));
    let durable = place(4).filter(|_| has_durable);
    if !cx.client().is_replica || parse_i64(&args[2]).is_none() {
        return;
    }
    let (id, now) = (cx.caller.client.id, cx.core.time.clock.monotonic());
    if let Some(mut core) = cx.core.require_first() {
        let replicas = &mut core.node_mut().replication.replicas;
        let Some(applied) = place(2) else { return replicas.begin_early_stream(id) };
        let has_snapshot = replicas.acked(id, applied, durable, now);
        let at = if has_durable { 5 } else { 3 };
        let copy = args.get(at + 1).filter(|_| is_word(&args[at], "COPY"));
        let copy = copy.and_then(|copy| CopyId::parse(std::str::from_utf8(copy).ok()?));
        copy.zip(place(at + 3)).into_iter().for_each(|(copy, safe)| replicas.note_safe(id, copy, safe));
        core.effects.push(Effect::ReplicaAcked { client: cx.caller.client, has_snapshot });
    }
}
