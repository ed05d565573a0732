//! Whose the files are that a tool makes among a node's own. Root often runs the tool, and the node runs as another user.

use std::fs::{File, Metadata};
use std::os::unix::fs::{MetadataExt, fchown};

/// Gives `file` the owner and the permissions of the file that `model` describes. Who may not give a file away keeps it as it is.
pub fn hand_over(file: &File, model: &Metadata) {
    if fchown(file, Some(model.uid()), Some(model.gid())).is_ok() {
        let _ = file.set_permissions(model.permissions());
    }
}
