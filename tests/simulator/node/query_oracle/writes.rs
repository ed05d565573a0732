//! The documents of the model, and the requests that change them.

use std::collections::BTreeMap;

use slotcore::base::random::Random;

pub const CREATE: &str = "FT.CREATE i PREFIX 1 doc: SCHEMA state TAG rank NUMERIC SORTABLE text TEXT \
    flat VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2 graph VECTOR HNSW 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2";
pub const WRITERS_COUNT: usize = 3;
pub const HASH_TAGS_COUNT: u64 = 6;
pub const STATES_COUNT: u64 = 3;
pub const WORDS_COUNT: u64 = 3;
pub const LEVELS_COUNT: u64 = 4;
/// All ranks are below this.
pub const RANKS_COUNT: u64 = 1000 * WRITERS_COUNT as u64;
/// Of one writer with one hash tag.
const KEYS_COUNT: u64 = 6;

/// Runs the commands in `ARGV`, each behind the number of its words.
const SCRIPT: &str = "local at = 1 while ARGV[at] do \
    redis.call(unpack(ARGV, at + 1, at + ARGV[at])) at = at + ARGV[at] + 1 end";

/// A hash, by the numbers that its values are made of.
#[derive(Clone, Copy)]
pub struct Document {
    pub state: u64,
    /// No two documents have the same. It is also the vector.
    pub rank: u64,
    pub word: u64,
    /// It is indexed only after FT.ALTER.
    pub level: u64,
    /// It is never indexed, and each HSET changes it.
    pub note: u64,
}

/// The hashes of one writer, by key. Those without the prefix are in no index.
pub type Documents = BTreeMap<String, Document>;

pub struct Writer {
    index: usize,
    /// Its hashes at first, and after each unit: a command, a transaction or a script.
    pub versions: Vec<Documents>,
}

/// A vector as a word of a request.
pub fn vector(value: f32) -> String {
    format!("\"{}\"", value.to_le_bytes().map(|byte| format!("\\x{byte:02x}")).concat())
}

impl Writer {
    /// A writer, and the requests for its first hashes.
    pub fn new(index: usize, random: &mut Random) -> (Writer, Vec<String>) {
        let writer = Writer { index, versions: Vec::new() };
        let mut documents = Documents::new();
        let keys = (0..HASH_TAGS_COUNT * KEYS_COUNT).map(|at| writer.key("doc", at / KEYS_COUNT, at % KEYS_COUNT));
        let lines = keys.map(|key| writer.replace(key, &mut documents, random)).collect();
        (Writer { index, versions: vec![documents] }, lines)
    }

    /// The requests of the next unit. Its keys have one slot if the node `is_cluster`.
    pub fn draw_unit(&mut self, is_cluster: bool, random: &mut Random) -> Vec<String> {
        let mut documents = self.versions.last().expect("there is a first one").clone();
        let hash_tag = (is_cluster || random.below(4) == 0).then(|| random.below(HASH_TAGS_COUNT));
        let count = [1, 2, 4, 8][random.below(4) as usize];
        let commands: Vec<String> = (0..count).map(|_| self.draw_command(hash_tag, &mut documents, random)).collect();
        self.versions.push(documents);
        if count == 1 {
            return commands;
        } else if random.below(3) > 0 {
            return [vec!["MULTI".to_owned()], commands, vec!["EXEC".to_owned()]].concat();
        }
        // The script declares only its first key. If it needs another core, it is undone and runs again.
        let key = commands[0].split(' ').nth(1).expect("a key");
        let arguments: Vec<String> =
            commands.iter().map(|line| format!("{} {line}", line.split(' ').count())).collect();
        vec![format!("EVAL '{SCRIPT}' 1 {key} {}", arguments.join(" "))]
    }

    fn key(&self, prefix: &str, hash_tag: u64, number: u64) -> String {
        format!("{prefix}:{{{hash_tag}}}:{}:{number}", self.index)
    }

    fn draw_command(&self, hash_tag: Option<u64>, documents: &mut Documents, random: &mut Random) -> String {
        let [key, other] = [(); 2].map(|()| {
            let hash_tag = hash_tag.unwrap_or_else(|| random.below(HASH_TAGS_COUNT));
            match random.below(KEYS_COUNT + 1) {
                KEYS_COUNT => self.key("outside", hash_tag, 0),
                number => self.key("doc", hash_tag, number),
            }
        });
        let Some(mut document) = documents.remove(&key) else { return self.replace(key, documents, random) };
        let fields = match random.below(9) {
            0 => return format!("DEL {key}"),
            1 | 2 => {
                documents.insert(other.clone(), document);
                return format!("RENAME {key} {other}");
            }
            3 | 4 => return self.replace(key, documents, random),
            5 => {
                document.level = random.below(LEVELS_COUNT);
                format!("level {}", document.level)
            }
            _ => {
                document.state = random.below(STATES_COUNT);
                format!("state S{}", document.state)
            }
        };
        document.note = self.versions.len() as u64;
        documents.insert(key.clone(), document);
        format!("HSET {key} {fields} note Note{}", document.note)
    }

    fn replace(&self, key: String, documents: &mut Documents, random: &mut Random) -> String {
        let step = WRITERS_COUNT as u64;
        let mut ranks = std::iter::repeat_with(|| random.below(RANKS_COUNT / step) * step + self.index as u64);
        let rank = ranks.find(|rank| documents.values().all(|other| other.rank != *rank)).expect("most are free");
        let [state, word, level] = [STATES_COUNT, WORDS_COUNT, LEVELS_COUNT].map(|count| random.below(count));
        let note = self.versions.len() as u64;
        documents.insert(key.clone(), Document { state, rank, word, level, note });
        // Only the stop word tells the phrases apart, and no index has it. A long text takes a slice of its own.
        let stop_word = if word == 0 { "of" } else { "in" };
        let filler = ",more".repeat(if random.below(16) == 0 { 1000 } else { 0 });
        let vector = vector(rank as f32);
        format!(
            "HSET {key} state S{state} rank {rank} level {level} note Note{note} flat {vector} graph {vector} \
             text word{word},king,{stop_word},spain{filler}"
        )
    }
}
