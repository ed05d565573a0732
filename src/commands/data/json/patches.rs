//! Records a change below a name with an escape as `JSON.MERGE`. Redis gets such a name wrong in the path of a write, but not
//! in a patch.

use crate::keyspace::modules::json::{Json, Step};

/// The merge patches that give a copy of `ancestor` the change that was made at the end of `steps`. `None` if a patch cannot
/// say it: a `null` in a patch removes its member.
pub fn for_change<'a>(ancestor: Json<'_>, steps: impl Iterator<Item = Step<'a>>) -> Option<Vec<Vec<u8>>> {
    let (mut opening, mut closing, mut changed) = (Vec::new(), Vec::new(), Some(ancestor));
    for step in steps {
        // A patch replaces an array as a whole.
        let Step::Name(name) = step else { break };
        opening.extend([b"{", &Json::String(name).to_text()[..], b":"].concat());
        closing.push(b'}');
        changed = changed?.child(step);
    }
    let patch = |text: &[u8]| [&opening, text, &closing].concat();
    match changed {
        None => Some(vec![patch(b"null")]),
        Some(value) if has_null_member(value) => None,
        // The first patch removes the old members, and keeps the object's place.
        Some(value @ Json::Object(_)) => Some(vec![patch(b"0"), patch(&value.to_text())]),
        Some(value) => Some(vec![patch(&value.to_text())]),
    }
}

/// Whether the value is `null`, or has one that is in no array.
fn has_null_member(value: Json<'_>) -> bool {
    match value {
        Json::Object(entries) => entries.members().any(|(_, member)| has_null_member(member)),
        other => matches!(other, Json::Null),
    }
}
