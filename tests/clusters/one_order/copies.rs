//! Reads the copies that a node makes of its data: the replication stream, snapshots and append-only files.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use super::history::Data;
use super::requests::{PREPARATION_KEY, marks};
use crate::cluster::{Node, Value, parse_value, wait_until};

/// The write that ends the stream of a node that does not crash.
pub const LAST_WRITE: &str = "SET end-of-stream 1";
/// The stream of a host without power is silent.
const SILENCE_MAX: Duration = Duration::from_secs(5);
const SNAPSHOT_PATH: &str = "/data/dump.rdb";
const APPEND_ONLY_FOLDER: &str = "/data/appendonlydir";

/// A connection on which a node sends its replication stream.
pub struct Stream(BufReader<TcpStream>);

impl Stream {
    /// Asks for a full synchronisation, and skips its snapshot.
    pub fn open(node: &Node) -> Stream {
        let mut socket = TcpStream::connect(node.address()).unwrap();
        socket.set_read_timeout(Some(SILENCE_MAX)).unwrap();
        socket.write_all(b"SYNC\r\n").unwrap();
        let mut reader = BufReader::new(socket);
        let header = (&mut reader).lines().map(Result::unwrap).find(|line| !line.is_empty()).unwrap();
        let length = header.strip_prefix('$').and_then(|length| length.parse().ok());
        reader.read_exact(&mut vec![0; length.unwrap_or_else(|| panic!("SYNC: {header}"))]).unwrap();
        Stream(reader)
    }

    /// Reads until [`LAST_WRITE`] or the end of the node, and returns the marks of each unit.
    pub fn read_units(mut self) -> Vec<BTreeSet<usize>> {
        let last_key = LAST_WRITE.split(' ').nth(1).unwrap();
        let mut bytes = Vec::new();
        loop {
            let start = bytes.len();
            let is_open = self.0.read_until(b'\n', &mut bytes).is_ok_and(|length| length > 0);
            if !is_open || bytes[start..].starts_with(last_key.as_bytes()) {
                return units(&bytes);
            }
        }
    }
}

/// The marks of each command or transaction that has any. A crash may have cut off or torn the end of `bytes`.
fn units(mut bytes: &[u8]) -> Vec<BTreeSet<usize>> {
    let mut units = Vec::new();
    let mut unit = BTreeSet::new();
    let mut is_in_transaction = false;
    while !bytes.is_empty() {
        if bytes[0] == b'#' {
            // An annotation of an append-only file.
            bytes = bytes.splitn(2, |byte| *byte == b'\n').nth(1).unwrap_or_default();
            continue;
        }
        let Ok(Some((Value::Array(words), length))) = parse_value(bytes) else { break };
        bytes = &bytes[length..];
        let words: Vec<String> = words.iter().map(Value::text).collect();
        match words[0].to_uppercase().as_str() {
            "MULTI" => is_in_transaction = true,
            "EXEC" => is_in_transaction = false,
            _ if words.iter().any(|word| word.ends_with(PREPARATION_KEY)) => {}
            _ => unit.extend(words.iter().flat_map(|word| marks(word))),
        }
        if !is_in_transaction && !unit.is_empty() {
            units.push(std::mem::take(&mut unit));
        }
    }
    units
}

/// The marks of each unit in the append-only files that follow the base. The node does not run.
pub fn units_of_files(node: &Node) -> Vec<BTreeSet<usize>> {
    let files = node.host.run(|| {
        let manifest = std::fs::read_to_string(format!("{APPEND_ONLY_FOLDER}/appendonly.aof.manifest")).unwrap();
        let names = manifest.lines().filter(|line| line.contains("type i")).filter_map(|line| line.split(' ').nth(1));
        names.map(|name| std::fs::read(format!("{APPEND_ONLY_FOLDER}/{name}")).unwrap()).collect::<Vec<_>>()
    });
    files.iter().flat_map(|file| units(file)).collect()
}

/// All keys of a node that nobody writes to.
pub fn data_of(node: &Node) -> Data {
    let mut client = node.client();
    let keys: Vec<String> = client.ask("KEYS *").items().iter().map(Value::text).collect();
    let values = client.ask_all(&keys.iter().map(|key| format!("GET {key}")).collect::<Vec<_>>());
    keys.into_iter().zip(values.iter().map(Value::text)).collect()
}

/// Waits for the end of a node's BGSAVE, and lets `loader`, which does not run, load its snapshot.
pub fn data_of_snapshot(node: &Node, loader: &Node) -> Data {
    wait_until("the snapshot is saved", || node.info("rdb_bgsave_in_progress") == "0");
    assert_eq!(node.info("rdb_last_bgsave_status"), "ok");
    let bytes = node.host.run(|| std::fs::read(SNAPSHOT_PATH).unwrap());
    loader.host.run(|| std::fs::write(SNAPSHOT_PATH, bytes).unwrap());
    loader.restart();
    let data = data_of(loader);
    loader.kill();
    data
}
