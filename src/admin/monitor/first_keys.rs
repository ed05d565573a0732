//! Finds the first key of a request, by what a node's reply to COMMAND says.

use std::collections::BTreeMap;

use crate::admin::reply::Reply;

/// Places in an entry of COMMAND.
const FLAGS: usize = 2;
const FIRST_KEY: usize = 3;
const KEY_SPECS: usize = 8;
const SUBCOMMANDS: usize = 9;
/// The first "key" of these is a channel.
const FOR_CHANNELS: [&[u8]; 3] = [b"spublish", b"ssubscribe", b"sunsubscribe"];
/// The beginnings of the commands that run scripts. MONITOR shows the commands that a script calls, with their keys.
const FOR_SCRIPTS: [&[u8]; 2] = [b"eval", b"fcall"];

/// Where the first key stands among the words of a request.
enum Place {
    At(usize),
    /// After the first such word from this place on, as in XREAD.
    After(Vec<u8>, usize),
}

/// The places by the name of the command, in lower case. That of a subcommand is `container|name`.
pub struct FirstKeys(BTreeMap<Vec<u8>, Place>);

impl FirstKeys {
    /// Without `has_writes`, it knows only the commands that do not write.
    pub fn new(commands: &Reply, has_writes: bool) -> FirstKeys {
        let mut places = BTreeMap::new();
        let subcommands = commands.items().iter().filter_map(|command| command.items().get(SUBCOMMANDS));
        for command in commands.items().iter().chain(subcommands.flat_map(Reply::items)).map(Reply::items) {
            let name = command.first().map(|name| name.bytes().to_ascii_lowercase()).unwrap_or_default();
            let writes =
                command.get(FLAGS).is_some_and(|flags| flags.items().iter().any(|flag| flag.bytes() == b"write"));
            let is_left_out =
                FOR_CHANNELS.contains(&&name[..]) || FOR_SCRIPTS.iter().any(|start| name.starts_with(start));
            if let Some(place) = place_of(command).filter(|_| !is_left_out && (has_writes || !writes)) {
                places.insert(name, place);
            }
        }
        FirstKeys(places)
    }

    /// The index of the first key. It may lie beyond `words`.
    pub fn find(&self, words: &[Vec<u8>]) -> Option<usize> {
        let place_by = |count| self.0.get(&words.get(..count)?.join(&b'|').to_ascii_lowercase());
        match place_by(1).or_else(|| place_by(2))? {
            Place::At(at) => Some(*at),
            Place::After(keyword, from) => {
                words.iter().skip(*from).position(|word| word.eq_ignore_ascii_case(keyword)).map(|at| from + at + 1)
            }
        }
    }
}

/// The fixed place of a command's first key, or else that of its first key specification.
fn place_of(command: &[Reply]) -> Option<Place> {
    let number = |reply: &Reply| usize::try_from(reply.count()?).ok();
    if let Some(at @ 1..) = number(command.get(FIRST_KEY)?) {
        return Some(Place::At(at));
    }
    let key_spec = command.get(KEY_SPECS)?.items().first()?;
    let field = |step: &str, name: &str| key_spec.field(step)?.field("spec")?.field(name);
    if let Some(keyword) = field("begin_search", "keyword") {
        return Some(Place::After(keyword.bytes().to_vec(), number(field("begin_search", "startfrom")?)?));
    }
    // Keys may follow their number.
    Some(Place::At(
        number(field("begin_search", "index")?)? + field("find_keys", "firstkey").and_then(number).unwrap_or(0),
    ))
}
