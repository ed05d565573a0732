//! The findings about copies that a node has set aside. They last until the copy is deleted.

use super::Findings;
use crate::admin::monitor::model::{Node, SetAside, Severity};
use crate::admin::monitor::text::escaped;
use crate::admin::output::bytes;
use crate::base::path_text::shell_word;
use crate::persistence::copies::Reason;

const MANUAL: &str = "docs/guides/persistence.md#copies-that-are-set-aside";
/// So many copies of a node get a finding each. One more finding counts the others.
const NAMED_MAX: usize = 5;

impl Findings<'_> {
    pub(super) fn check_set_aside(&mut self, node: &Node, set_aside: &SetAside) {
        let address = node.address();
        for copy in set_aside.listed.iter().rev().take(NAMED_MAX) {
            let title = format!("{address} has set aside {} of data ({})", bytes(copy.bytes as f64), copy.reason);
            // A later version may have more reasons.
            let why =
                Reason::parse(&copy.reason).map_or_else(String::new, |it| format!(", because {}", it.explanation()));
            let advice = format!(
                "It keeps them in {}{why}. This may be their only copy. To look at them, run the command on that host, with \
                 an empty spare server. Delete the folder when you no longer need it. See {MANUAL} in the manual.",
                escaped(&copy.folder, usize::MAX)
            );
            let command = format!("slotcore cluster restore SPARE_HOST:PORT {}{}", shell_word(&copy.folder), self.tls);
            self.add(Severity::Warning, title, &advice, command);
        }
        if set_aside.count > NAMED_MAX as u64 {
            let title = format!("{address} has {} copies that are set aside", set_aside.count);
            let advice =
                format!("Only the newest {NAMED_MAX} have a finding. INFO lists more. See {MANUAL} in the manual.");
            self.add(Severity::Warning, title, &advice, self.cli(node, "info persistence"));
        }
    }
}
