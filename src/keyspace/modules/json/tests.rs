//! Documents beside a plain tree. In tests a packed value has at most 64 bytes, so small documents have all forms.

use super::path::{Budget, Exhausted, Path};
use super::*;
use crate::base::random::Random;
use crate::keyspace::modules::tests::check_life_cycle;
use crate::keyspace::{AccessPolicy, Collection, Key, Keyspace, KeyspaceOptions, undo};

#[derive(Clone, Debug)]
enum Tree {
    Scalar(String),
    Array(Vec<Tree>),
    Object(Vec<(String, Tree)>),
}

fn index_below(random: &mut Random, end: usize) -> usize {
    random.below(end as u64) as usize
}

fn random_name(random: &mut Random) -> String {
    format!("{}{}", ["n", "\\\"", &"long".repeat(20)][index_below(random, 9) / 4], random.below(60))
}

impl Tree {
    fn random(random: &mut Random, depth: usize) -> Tree {
        let count = index_below(random, if depth == 1 { 30 } else { 5 });
        match random.below(if depth == 0 { 4 } else { 8 }) {
            0 => Tree::Scalar(["null", "true", "false", "-2.5", "1e20"][index_below(random, 5)].to_owned()),
            1 | 2 => Tree::Scalar(random.below(1000).to_string()),
            3 => Tree::Scalar(format!("\"{}\"", "é\\n".repeat(index_below(random, 25)))),
            4 | 5 => Tree::Array((0..count).map(|_| Tree::random(random, depth - 1)).collect()),
            _ => {
                let mut object = Tree::Object(Vec::new());
                (0..count).for_each(|_| object.insert(random_name(random), Tree::random(random, depth - 1)));
                object
            }
        }
    }

    fn insert(&mut self, name: String, value: Tree) {
        let Tree::Object(members) = self else { unreachable!("an object") };
        match members.iter_mut().find(|(own, _)| *own == name) {
            Some((_, old)) => *old = value,
            None => members.push((name, value)),
        }
    }

    fn text(&self) -> String {
        match self {
            Tree::Scalar(text) => text.clone(),
            Tree::Array(elements) => format!("[{}]", Vec::from_iter(elements.iter().map(Tree::text)).join(",")),
            Tree::Object(members) => {
                let members = members.iter().map(|(name, value)| format!("\"{name}\":{}", value.text()));
                format!("{{{}}}", Vec::from_iter(members).join(","))
            }
        }
    }

    /// Goes some steps down, and appends them to `location`.
    fn pick(&mut self, random: &mut Random, location: &mut Vec<u8>) -> &mut Tree {
        let goes_on = random.below(3) > 0;
        let count = match self {
            Tree::Scalar(_) => 0,
            Tree::Array(elements) => elements.len(),
            Tree::Object(members) => members.len(),
        };
        if !goes_on || count == 0 {
            return self;
        }
        let index = index_below(random, count);
        let (step, child) = match self {
            Tree::Scalar(_) => unreachable!("it has no children"),
            Tree::Array(elements) => (Step::Index(index), &mut elements[index]),
            Tree::Object(members) => {
                let (name, child) = &mut members[index];
                (Step::Name(Text(name.as_bytes())), child)
            }
        };
        step.push_to(location);
        child.pick(random, location)
    }

    /// Makes the same random edit to the tree and to `document`.
    fn edit(&mut self, document: &mut Editor<'_>, random: &mut Random) {
        assert_eq!(document.view().to_text(), self.text().as_bytes());
        let value = Tree::random(random, 2);
        match self {
            Tree::Scalar(text) if text.starts_with('"') => {
                text.insert_str(text.len() - 1, "more\\t");
                document.append(Text(b"more\\t"));
            }
            Tree::Scalar(_) => {
                document.set(parsed(&value.text()));
                *self = value;
            }
            Tree::Array(elements) => {
                let start = index_below(random, elements.len() + 1);
                let range = start..elements.len().min(start + [0, 1, 1, 20][index_below(random, 4)]);
                let values = vec![value; index_below(random, 3)];
                document.splice(range.clone(), values.iter().map(|value| parsed(&value.text())).collect());
                elements.splice(range, values);
            }
            Tree::Object(members) if !members.is_empty() && random.below(2) == 0 => {
                let (name, _) = members.remove(index_below(random, members.len()));
                document.remove(Step::Name(Text(name.as_bytes())));
            }
            Tree::Object(_) => {
                let name = random_name(random);
                document.insert(Text(name.as_bytes()), parsed(&value.text()));
                self.insert(name, value);
            }
        }
    }
}

fn parsed(text: &str) -> Document {
    parse(text.as_bytes(), Strictness::Client).unwrap().document
}

fn text_of(document: &Document) -> String {
    String::from_utf8(document.view().to_text()).unwrap()
}

#[test]
fn edits_change_a_document_like_a_tree_and_leave_its_copies_alone() {
    for seed in 0..40 {
        let random = &mut Random::new(seed);
        let mut tree = Tree::Array(vec![Tree::random(random, 3), Tree::Object(Vec::new())]);
        let (mut document, mut copies) = (parsed(&tree.text()), Vec::new());
        for round in 0..120 {
            let mut location = Vec::new();
            let target = tree.pick(random, &mut location);
            assert!(
                Editor::unrecorded(&mut document)
                    .edit(Location(&location), |value| target.edit(value, random))
                    .is_some(),
                "seed {seed}"
            );
            let text = tree.text();
            assert_eq!((text_of(&document), document.view().text_bytes()), (text.clone(), text.len()), "seed {seed}");
            if round % 30 == 0 {
                copies.push((document.shared_copy(), text));
            }
        }
        copies.iter().for_each(|(copy, text)| assert_eq!(text_of(copy), *text, "seed {seed}"));
        check_life_cycle(document.into_object());
    }
}

#[test]
fn an_undo_log_takes_any_edits_back() {
    let key = Key::new(b"k");
    for seed in 0..200 {
        let random = &mut Random::new(seed);
        let mut keyspace =
            Keyspace::new(KeyspaceOptions { databases: 1, hash_seeds: [1; 4], access: AccessPolicy::Lru });
        let mut tree = Tree::Array(vec![Tree::random(random, 3), Tree::Object(Vec::new())]);
        keyspace.write(0, key).set_collection(parsed(&tree.text()));
        for round in 0..6 {
            let before = tree.clone();
            assert!(undo::begin(&mut keyspace, Box::default(), usize::MAX));
            for _ in 0..random.below(60) {
                let (mut location, mut entry) = (Vec::new(), keyspace.write(0, key));
                let target = tree.pick(random, &mut location);
                entry.edit_document().unwrap().unwrap().edit(Location(&location), |value| target.edit(value, random));
            }
            if round % 2 == 0 {
                undo::roll_back(&mut keyspace);
                tree = before;
            } else {
                undo::commit(&mut keyspace);
            }
            let entry = keyspace.write(0, key);
            let (document, text) = (entry.collection().unwrap().unwrap(), tree.text());
            assert_eq!((text_of(document), document.view().text_bytes()), (text.clone(), text.len()), "seed {seed}");
        }
    }
}

#[test]
fn many_edits_at_once_equal_single_ones() {
    for seed in 0..60 {
        let random = &mut Random::new(seed);
        let original =
            parsed(&Tree::Array((0..6).map(|_| Tree::random(random, 1 + seed as usize % 3)).collect()).text());
        let (mut locations, mut budget) = (Vec::new(), Budget::BASE);
        let mut choose = |_, location: Location<'_>| {
            locations.extend(std::iter::repeat_n(location.0.to_vec(), [0, 1, 1, 1, 1, 2][index_below(random, 6)]));
            true
        };
        Path::parse(b"$..*").unwrap().locate(original.view(), &mut budget, &mut choose).unwrap();
        locations.sort_unstable_by(|one, other| other.cmp(one));
        let is_kept = |number: usize| {
            !number.is_multiple_of(5) || locations.iter().filter(|other| **other == locations[number]).count() > 1
        };
        let change = |value: &mut Editor<'_>, number: usize| {
            if !matches!(value.view(), Json::Array(_) | Json::Object(_)) {
                value.set(parsed(&format!("\"{}\"", "x".repeat(number * 7 % 90))));
            }
        };
        let targets: Vec<_> = locations.iter().map(|bytes| Location(bytes)).zip(0..).collect();
        let (mut at_once, mut singly) = (original.clone(), original);
        Editor::unrecorded(&mut at_once).edit_each(&targets, |value, number| {
            change(value, number);
            is_kept(number)
        });
        for (location, number) in targets {
            let (parent, step) = location.split_last().unwrap();
            Editor::unrecorded(&mut singly).edit(location, |value| change(value, number));
            Editor::unrecorded(&mut singly).edit(parent, |parent| (!is_kept(number)).then(|| parent.remove(step)));
        }
        assert_eq!(
            (text_of(&at_once), at_once.view().text_bytes()),
            (text_of(&singly), text_of(&singly).len()),
            "seed {seed}"
        );
    }
}

#[test]
fn ordinary_patterns_are_within_the_budget() {
    let ids = Vec::from_iter((0..2000_u128).map(|number| format!("{:032x}", number.wrapping_mul(u128::MAX / 7919))));
    let chosen = selected(&format!("$[?(@=~'^({})$')]", ids[..50].join("|")), &parsed(&format!("{ids:?}")));
    assert_eq!(chosen.unwrap().split(' ').count(), 50);
    // Several documents share one compilation.
    let (path, mut budget, document) =
        (Path::parse(b"$[?(@=~'(?i)^[a-r]')]").unwrap(), Budget::BASE, parsed(r#"["Red","yellow"]"#));
    (0..100).for_each(|_| assert_eq!(path.values(document.view(), &mut budget).unwrap().len(), 1));
    // The fast engine gives up at a word boundary in other text than ASCII.
    assert_eq!(selected(r"$[?(@=~'\\bé\\b')]", &parsed(r#"["a é b","aéb"]"#)).unwrap(), "\"a é b\"");
}

#[test]
fn text_is_kept_as_redis_prints_it() {
    for (text, expected) in [
        (
            " [ 1e2 , -0.0, 1.50, 18446744073709551615, 18446744073709551616 ] ",
            "[100.0,-0.0,1.5,18446744073709551615,1.8446744073709552e19]",
        ),
        (r#""\u00e9\/\ud83d\ude00\u0001\u000a""#, r#""é/😀\u0001\n""#),
        (r#"{"a":1,"b":2,"\u0061":3}"#, r#"{"a":3,"b":2}"#),
    ] {
        assert_eq!(text_of(&parsed(text)), expected);
    }
    let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
    assert_eq!(text_of(&parsed(&nested(127))), nested(127));
    for text in ["", "[1,]", "01", "1e999", "\"\\ud800\"", "\"\n\"", "{1:2}", "1 2", &nested(128)] {
        assert!(parse(text.as_bytes(), Strictness::Client).is_err(), "{text}");
    }
}

#[test]
fn a_merge_patch_adds_replaces_and_removes_members() {
    let mut document = parsed(r#"{"keep":1,"drop":2,"inner":{"a":[1],"b":2},"scalar":3}"#);
    Editor::unrecorded(&mut document)
        .merge(parsed(r#"{"drop":null,"inner":{"a":[null]},"scalar":{"x":null,"y":1},"new":4}"#).view());
    assert_eq!(text_of(&document), r#"{"keep":1,"inner":{"a":[null],"b":2},"scalar":{"y":1},"new":4}"#);
}

fn selected(path: &str, document: &Document) -> Result<String, Exhausted> {
    let (path, mut budget) = (Path::parse(path.as_bytes()).unwrap(), Budget::BASE);
    let values = path.values(document.view(), &mut budget)?;
    Ok(Vec::from_iter(values.into_iter().map(|value| String::from_utf8(value.to_text()).unwrap())).join(" "))
}

#[test]
fn paths_mean_what_they_mean_in_redis_or_else_in_the_rfc() {
    let document = parsed(r#"{"l":[0,1,2,3],"o":[{"n":"ab","v":1},{"n":"ba","v":2.0},{"n":"c"}],"a b":5,"é":6}"#);
    for (path, expected, is_portable) in [
        ("l[1]", "1", true),
        (".o..v", "1", true),
        ("$..v", "1 2.0", true),
        ("$.l[-9]", "0", true),
        ("$.l[1:]", "1 2 3", true),
        ("$.l[3,0]", "3 0", true),
        ("$['a b','é']", "5 6", true),
        ("$.o[?(@.v==2)].n", "\"ba\"", false),
        ("$.o[?(@.n=~'^a' || @.v>$.l[1])].v", "1 2.0", false),
        ("$.l[::-2]", "3 1", false),
        ("$.l[0,2:]", "0 2 3", false),
        ("$.o[?!@.v].n", "\"c\"", false),
        ("$.o[?length(@.n)==2 && match(@.n,'b.')].v", "2.0", false),
    ] {
        assert_eq!(selected(path, &document).unwrap(), expected, "{path}");
        assert_eq!(Path::parse(path.as_bytes()).unwrap().is_portable(), is_portable, "{path}");
    }
    let numbers = parsed(&format!("{:?}", Vec::from_iter(0..1000)));
    assert_eq!(selected("$[990:5:-300]", &numbers).unwrap(), "990 690 390 90");
    assert_eq!(selected(r"$[?(@=~'^[\\w.]{1,64}@[\\w.]{1,64}$')]", &parsed(r#"["a@b","c"]"#)).unwrap(), "\"a@b\"");
    for path in ["$[", "$.l[1", "$.o[?(@.v==)]", "$[?length(@)]"] {
        assert!(Path::parse(path.as_bytes()).is_err(), "{path}");
    }
}

#[test]
fn a_path_ends_at_its_limits() {
    let document = parsed(&("[".repeat(100) + &"]".repeat(100)));
    assert_eq!(selected(&format!("${}.missing", "..*".repeat(8)), &document), Err(Exhausted));
    let deep = parse(format!("{}1{}", r#"{"x":"#.repeat(250), "}".repeat(250)).as_bytes(), Strictness::Stored).unwrap();
    let nested = format!("{}@{}", "$..[?@==1][?".repeat(31), "]".repeat(31));
    let outcome = std::thread::Builder::new().stack_size(8 << 20).spawn(move || selected(&nested, &deep.document));
    assert_eq!(outcome.unwrap().join().unwrap(), Err(Exhausted));
    assert_eq!(selected(&format!("$[?(@=~'(?i){}')]", "[a]".repeat(50)), &parsed(r#"["a"]"#)), Err(Exhausted));
    for path in [format!("${}", ".a".repeat(513)), format!("$[?{}@{}]", "(".repeat(1000), ")".repeat(1000))] {
        assert!(Path::parse(path.as_bytes()).is_err());
    }
}
