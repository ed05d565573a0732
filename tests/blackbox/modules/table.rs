//! Walks the table of the built-in modules: all that a row names must exist.

use std::fs;

use slotcore::config::modules::BUILT_IN_MODULES;

use crate::support::{Server, Value};

#[test]
fn each_module_has_its_directives_views_metrics_and_rights() {
    let server = Server::slotcore(&[]);
    let client = &mut server.connect();
    let listed = client.must("MODULE LIST");
    let names = listed.items().iter().map(|module| module.field("name").expect("a name").text());
    assert!(names.eq(BUILT_IN_MODULES.iter().map(|module| module.name)), "{listed}");
    let users = fs::read_to_string("conf/users.acl").unwrap();
    let application = users.lines().find(|line| line.starts_with("user application ")).unwrap();
    let metrics = fs::read_to_string("docs/reference/metrics.md").unwrap();
    for module in BUILT_IN_MODULES {
        for (_, directive) in module.arguments {
            assert_eq!(client.must(&format!("CONFIG GET {directive}")).items().len(), 2, "{directive}");
        }
        for view in module.views {
            assert!(fs::exists(format!("src/admin/dashboard/page/{view}")).unwrap(), "{view}");
        }
        assert!(
            module.metrics.is_none_or(|prefix| metrics.contains(&prefix.replace("slotcore_", "`"))),
            "{}",
            module.name
        );
        for category in module.categories {
            assert!(!client.must(&format!("ACL CAT {}", &category[1..])).items().is_empty(), "{category}");
            assert!(application.split(' ').any(|rule| rule.strip_prefix('+') == Some(category)), "{category}");
        }
        let commands = client.must(&format!("COMMAND LIST FILTERBY MODULE {}", module.name));
        let of_categories =
            module.categories.iter().map(|category| client.must(&format!("ACL CAT {}", &category[1..])));
        let granted: Vec<String> =
            of_categories.flat_map(|list| Vec::from_iter(list.items().iter().map(Value::text))).collect();
        let is_internal = |name: &String| ["ft._shard", "ft._define"].contains(&name.as_str());
        let is_granted = |name: &String| granted.iter().any(|other| other.split('|').next() == name.split('|').next());
        let missing = commands.items().iter().map(Value::text).filter(|name| !is_granted(name) && !is_internal(name));
        assert_eq!(Vec::from_iter(missing), [""; 0], "{}", module.name);
    }
}

#[test]
fn the_arguments_of_loadmodule_set_their_directives() {
    for module in BUILT_IN_MODULES {
        for (argument, directive) in module.arguments {
            let value = match *directive {
                "bf-error-rate" => "0.125",
                "ts-ignore-max-val-diff" => "0.125000",
                "ts-compaction-policy" => "avg:1M:1d",
                "ts-duplicate-policy" => "last",
                "ts-encoding" => "uncompressed",
                "ts-chunk-size-bytes" => "128",
                _ => "3",
            };
            let path = format!("/modules/redis{}.so", module.file);
            let server = Server::slotcore(&["--loadmodule", &path, argument, value]);
            let reply = server.connect().must(&format!("CONFIG GET {directive}"));
            assert_eq!(reply.items()[1].text(), value, "{directive}");
        }
    }
}
