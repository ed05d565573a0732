//! Folders without a manifest.

use super::*;
use crate::support::check;

#[test]
fn a_folder_that_lacks_a_shard_is_refused_but_its_files_can_be_named() {
    let (source, target, folder) = (standalone(Kind::Redis, &[]), standalone(Kind::Slotcore, &[]), Folder::new());
    source.connect().pipeline(&["SET a 1", "SET b 2 EX 5000"]);
    cluster(&["backup", &source.address(), &folder.path("")]).must(0, &[]);
    let (entry, file) = (target.address(), folder.path("redis-node-host-1-aaaa.rdb"));
    let restore = || cluster(&["restore", &entry, &folder.path("")]);
    fs::remove_file(folder.path("manifest.json")).expect("a manifest");
    restore().must(1, &["has an incomplete backup"]);

    // redis-cli lists the nodes beside their files.
    fs::rename(folder.path("shard-1-of-1.rdb"), &file).expect("a snapshot");
    let list = |replicate: &str| {
        let nodes =
            format!(r#"[{{"name":"aaaa","port":1,"replicate":null}},{{"name":"bbbb","replicate":{replicate}}}]"#);
        fs::write(folder.path("nodes.json"), nodes).expect("a file");
    };
    list("null");
    restore().must(1, &["no file of the primary bbbb"]);
    check(&mut target.connect(), &[("DBSIZE", ":0")]);
    // A key that two files have counts once.
    cluster(&["restore", &entry, &file, &file]).must(0, &["has 2 keys"]);
    list("\"aaaa\"");
    restore().must(0, &["has 2 keys"]);
}
