use super::*;
use crate::config::{Loaded, Variable};

const SECRET: &str = "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";

fn read(text: &[u8], options: &[u8]) -> Result<Loaded, ConfigError> {
    load(Sources { stdin: Some(text), options, ..Sources::default() })
}

fn accepts(loaded: &Loaded, password: &str) -> bool {
    loaded.users[DEFAULT_USER].accepts(&PasswordDigest::of(password.as_bytes()))
}

/// CONFIG SET requirepass, then CONFIG REWRITE.
fn rewrite_with(loaded: &Loaded, password: &str, old: &[u8]) -> Result<Vec<u8>, &'static str> {
    let config = loaded.config.set(&[(b"requirepass", password.as_bytes())], Default::default()).unwrap().config;
    let mut users = loaded.users.clone();
    users.insert(DEFAULT_USER.to_vec(), loaded.users[DEFAULT_USER].with_requirepass(password.as_bytes()));
    config.rewrite(old, &users)
}

fn temporary(name: &str) -> std::path::PathBuf {
    std::env::temp_dir().join(format!("slotcore-{name}-{}", std::process::id()))
}

#[test]
fn the_passwords_of_a_line_win_over_requirepass() {
    let loaded = read(format!("user default on #{SECRET} >more ~* &* +@all\nrequirepass x").as_bytes(), b"").unwrap();
    assert_eq!(["secret", "more", "x", ""].map(|word| accepts(&loaded, word)), [true, true, false, false]);
}

#[test]
fn nopass_in_a_line_does_not_win_over_requirepass() {
    let loaded = read(b"user default on nopass ~* &* +@all", b"requirepass x").unwrap();
    assert_eq!(["x", ""].map(|word| accepts(&loaded, word)), [true, false]);
}

#[test]
fn a_new_requirepass_also_counts_when_the_users_are_loaded_again() {
    let mut config = read(b"user default on >old ~* &* +@all\naclfile /dev/null", b"").unwrap().config;
    for password in [&b"first"[..], b"", b"new"] {
        config = config.set(&[(b"requirepass", password)], Default::default()).unwrap().config;
        assert_eq!(config.users(|_| Ok(())).unwrap()[DEFAULT_USER], User::unrestricted(password));
        assert_eq!(config.file_rows[0].words.len(), 9);
    }
}

#[test]
fn the_line_beside_an_aclfile_stays_whatever_has_become_of_the_default_user() {
    let old = b"user default on >x ~* &* +@all\naclfile /dev/null";
    let Loaded { config, mut users, .. } = read(old, b"").unwrap();
    users.get_mut(DEFAULT_USER).unwrap().root.keys = Some(Vec::new());
    let next = read(&config.rewrite(old, &users).unwrap(), b"").unwrap();
    assert_eq!(["x", ""].map(|word| accepts(&next, word)), [true, false]);
}

#[test]
fn a_wrong_line_is_named_without_its_passwords() {
    for (text, line, reason) in [
        ("port 1\nuser a on >hidden hidden", 2, "Error in user declaration: Syntax error in word 5"),
        ("user a #hidden", 1, "Error in user declaration: The password hash must be"),
        ("user a >hidden (+get", 1, "Error in user declaration: Unmatched parenthesis"),
        ("user a >hidden\nuser a", 2, "Duplicate user 'a'"),
        ("user default\nuser default on nopass ~* &* +@all", 2, "Duplicate user 'default'"),
        ("user \"a b\" >hidden", 1, "Spaces not allowed"),
        ("user a \">hidden", 1, "Unbalanced quotes"),
        ("aclfile /dev/null\nuser a >hidden", 2, BOTH_PLACES),
        ("requirepass hidden hidden", 1, "wrong number of arguments"),
        ("requirepass=hidden", 1, "Bad directive"),
        ("usr a on >hidden", 1, "Bad directive"),
        ("user >hidden onn", 1, "Error in user declaration: Syntax error"),
        ("tls-key-file-pass \"hidden", 1, "Unbalanced quotes"),
    ] {
        let error = read(text.as_bytes(), b"").unwrap_err();
        assert!(error.line == line && error.reason.starts_with(reason), "{text}: {error}");
        assert!(!error.to_string().contains("hidden"), "{error}");
    }
}

#[test]
fn lines_for_the_default_user_that_earlier_releases_left_behind_still_load() {
    let twice = "user default on >a ~* &* +@all\nuser default on >b %RW~* +@all\naclfile /dev/null\n";
    let loaded = read(twice.as_bytes(), b"").unwrap();
    assert_eq!(["a", "b"].map(|word| accepts(&loaded, word)), [false, true]);
    let next = read(&loaded.config.rewrite(twice.as_bytes(), &loaded.users).unwrap(), b"").unwrap();
    assert_eq!(next.users, loaded.users);
}

#[test]
fn an_aclfile_without_the_default_user_leaves_it_its_password() {
    let loaded = read(b"requirepass x\naclfile /dev/null", b"").unwrap();
    assert_eq!(["x", ""].map(|word| accepts(&loaded, word)), [true, false]);
}

#[test]
fn the_line_of_an_acl_file_is_named_with_its_file() {
    let path = temporary("users");
    let options = format!("port 1\naclfile {}", path.display());
    let read = || read(b"", options.as_bytes());
    std::fs::write(&path, "USER default on >x ~* &* +@all\n\n# comment\nuser alice on >y ~* +get").unwrap();
    let loaded = read().unwrap();
    assert!(accepts(&loaded, "x") && loaded.users.len() == 2 && loaded.config.rewrite(b"", &loaded.users).is_ok());
    assert_eq!(
        (rewrite_with(&loaded, "y", b""), rewrite_with(&loaded, "", b"")),
        (Err(OTHER_PASSWORD), Err(OTHER_PASSWORD))
    );
    assert!(rewrite_with(&loaded, "x", b"").is_ok());
    // Changed there by now.
    std::fs::write(&path, "user default on >y ~* &* +@all\n").unwrap();
    assert!(rewrite_with(&loaded, "y", b"").is_ok());
    assert_eq!(loaded.config.rewrite(b"", &loaded.users), Err(OTHER_PASSWORD));
    std::fs::write(&path, "user default on nopass ~* &* +@all\nalice on >x ~* +get\n").unwrap();
    let error = read().unwrap_err();
    assert_eq!((error.file.as_deref(), error.line), (path.to_str(), 2));
    std::fs::remove_file(&path).unwrap();
    let error = read().unwrap_err();
    assert_eq!((error.file.as_deref(), error.line), (Some("the command line"), 2));
    assert!(error.reason.ends_with("No such file or directory"), "{}", error.reason);
}

#[test]
fn a_new_password_stands_before_those_of_included_files() {
    let path = temporary("included");
    let file = format!("requirepass first\ninclude {}\n", path.display());
    for included in ["requirepass old", "requirepass ''", "user default on >old ~* &* +@all", ""] {
        std::fs::write(&path, included).unwrap();
        let loaded = read(file.as_bytes(), b"").unwrap();
        let next = read(&rewrite_with(&loaded, "new", file.as_bytes()).unwrap(), b"").unwrap();
        assert!(accepts(&next, "new") && !accepts(&next, "old"), "{included}");
        // No line can take an included requirepass back.
        let opened = rewrite_with(&loaded, "", file.as_bytes());
        let is_open = opened.as_ref().is_ok_and(|text| read(text, b"").unwrap().users[DEFAULT_USER].is_open());
        assert!(is_open || opened.is_err() && included.contains("old"), "{included}");
    }
    std::fs::remove_file(&path).unwrap();
}

#[test]
fn a_user_of_an_included_file_is_written_only_if_it_has_changed_and_cannot_be_deleted() {
    let path = temporary("included-users");
    std::fs::write(&path, "user alice on >x ~* +get").unwrap();
    let file = format!("user bob on\ninclude {}\n", path.display());
    let Loaded { config, mut users, .. } = read(file.as_bytes(), b"").unwrap();
    let text = String::from_utf8(config.rewrite(file.as_bytes(), &users).unwrap()).unwrap();
    assert!(text.contains("user bob on") && !text.contains("alice"), "{text}");
    users.get_mut(&b"alice"[..]).unwrap().is_on = false;
    assert_eq!(read(&config.rewrite(file.as_bytes(), &users).unwrap(), b"").unwrap().users, users);
    users.remove(&b"alice"[..]);
    assert_eq!(config.rewrite(file.as_bytes(), &users), Err(OTHER_USERS));
    std::fs::remove_file(&path).unwrap();
}

#[test]
fn included_files_are_looked_for_where_the_node_was_started() {
    let folder = temporary("started");
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(folder.join("old.conf"), "requirepass old").unwrap();
    let text = b"include old.conf\ndir /\n";
    let loaded = load(Sources { folder: folder.to_str().unwrap(), stdin: Some(text), ..Sources::default() }).unwrap();
    assert!(accepts(&loaded, "old") && loaded.config.dir == "/");
    assert_eq!(rewrite_with(&loaded, "", text), Err(OTHER_PASSWORD));
    std::fs::remove_dir_all(&folder).unwrap();
}

#[test]
fn a_new_password_stands_before_that_of_the_command_line() {
    let first = read(b"", b"requirepass old").unwrap();
    let next = read(&rewrite_with(&first, "new", b"").unwrap(), b"requirepass old").unwrap();
    assert!(accepts(&next, "new") && !accepts(&next, "old"));
    assert_eq!(next.config.requirepass, b"new", "what this node's tools say");
    // However it is said.
    for options in [&b"RequirePass old"[..], b"user default on >old ~* &* +@all"] {
        let text = rewrite_with(&read(b"", options).unwrap(), "new", b"");
        let accepts_old = text.map(|text| accepts(&read(&text, options).unwrap(), "old"));
        assert!(accepts_old != Ok(true), "{}", String::from_utf8_lossy(options));
    }
    // Nothing in a file takes an option back, or stands before another one without need.
    assert_eq!(rewrite_with(&first, "", b""), Err(OTHER_PASSWORD));
    let other = read(&first.config.rewrite(b"", &first.users).unwrap(), b"requirepass other").unwrap();
    assert!(accepts(&other, "other") && !accepts(&other, "old"));
}

#[test]
fn a_password_from_the_environment_replaces_only_the_passwords_of_the_default_user() {
    let file = b"requirepass old\nuser default on >old ~a &* +get\nuser alice on >x\n";
    let plain = read(file, b"").unwrap();
    for (environment, accepted) in [(&b"requirepass new"[..], [false, true]), (b"port 1", [true, false])] {
        let environment = &[Variable { name: "NAME".to_owned(), lines: environment.to_vec() }];
        let loaded = load(Sources { stdin: Some(file), environment, ..Sources::default() }).unwrap();
        assert_eq!(["old", "new"].map(|word| accepts(&loaded, word)), accepted);
        assert_eq!((loaded.users.len(), &loaded.users[DEFAULT_USER].root), (2, &plain.users[DEFAULT_USER].root));
    }
}

#[test]
fn an_invisible_character_in_the_place_of_a_blank_is_refused() {
    for line in [
        "user app on +@all ~* &app:*_-@dangerous",
        "user app on +@all ~app:*_db=0",
        "user app on +@all ~app:*_ -keys",
        "user app on +@all ~app:*_>secret",
        "user app on +select|0_-keys",
        "user app on (+@all ~app:*_-keys)",
        "user default_off",
        "user default_ off",
        "user _default off",
    ] {
        for (character, code) in [("\u{a0}", "U+00A0"), ("\u{202f}", "U+202F"), ("\u{200b}", "U+200B")] {
            let error = read(format!("port 1\n{}", line.replace('_', character)).as_bytes(), b"").unwrap_err();
            assert!(error.line == 2 && error.reason.contains(code), "{line}: {error}");
        }
    }
}

#[test]
fn an_invisible_character_inside_a_name_or_a_pattern_stays() {
    let loaded = read("user Jo\u{a0}Doe on ~New\u{a0}York:* &at\u{a0}-5".as_bytes(), b"").unwrap();
    assert_eq!(loaded.users["Jo\u{a0}Doe".as_bytes()].root.key_rules(), ["~New\u{a0}York:*".as_bytes()]);
    assert!(loaded.warnings.is_empty(), "{:?}", loaded.warnings);
}

#[test]
fn a_saved_user_opens_whatever_its_patterns_have() {
    let rules = ["on", "~a\u{a0}", "&b\u{a0}-@dangerous", "+@all", "(+get ~c\u{a0}on)"].map(Vec::from);
    let user = User::new(Dialect::TRUSTING).with_rules(&rules, Dialect::TRUSTING).unwrap();
    let loaded = read(&acl::write_line(b"app", &user, Notation::Configuration), b"").unwrap();
    assert_eq!(loaded.users[&b"app"[..]], user);
    assert!(loaded.warnings[0].contains("Line 1 of standard input has the invisible character U+00A0"));
}
