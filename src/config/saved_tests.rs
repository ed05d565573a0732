//! Files, variables and options as people save them: each is read like its clean form, or refused with the cause.

use std::path::PathBuf;

use super::{Arguments, ConfigError, Environment, Loaded, Sources, load, password_in};
use crate::acl::{Dialect, PasswordDigest};
use crate::base::text::tests::saved_forms;

/// A file that is removed at the end.
struct Temporary(PathBuf);

impl Temporary {
    fn new(name: &str, contents: &[u8]) -> Temporary {
        let path = std::env::temp_dir().join(format!("slotcore-saved-{name}-{}", std::process::id()));
        std::fs::write(&path, contents).unwrap();
        Temporary(path)
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        _ = std::fs::remove_file(&self.0);
    }
}

fn read(text: impl AsRef<[u8]>) -> Result<Loaded, ConfigError> {
    load(Sources { stdin: Some(text.as_ref()), ..Sources::default() })
}

fn environment(name: &str, value: &str) -> Result<Environment, String> {
    Environment::read([(name.into(), value.into())].into_iter())
}

#[test]
fn a_configuration_is_read_and_rewritten_in_every_form() {
    let text = "# my node\nrequirepass sécret\n\nport 7000\n";
    let clean = read(text).unwrap();
    let rewritten = clean.config.rewrite(text.as_bytes(), &clean.users).unwrap();
    for form in saved_forms(text) {
        let file = Temporary::new("conf", &form);
        let as_file = load(Sources { file: Some(&file.0), ..Sources::default() });
        for loaded in [as_file, read(&form), read(format!("include {}", file.0.display()))] {
            assert!(loaded.unwrap().config == clean.config, "{}", form.escape_ascii());
        }
        assert_eq!(clean.config.rewrite(&form, &clean.users).unwrap(), rewritten, "{}", form.escape_ascii());
    }
    for form in saved_forms("port 1\n\nport x\n") {
        assert_eq!(read(form).unwrap_err().line, 3);
    }
}

#[test]
fn an_aclfile_is_read_in_every_form_and_with_tabs() {
    let text = "user default off\nuser alice on >wonder\t~app:* +get\nuser\tbob\ton\t>wonder\n";
    for form in saved_forms(text) {
        let file = Temporary::new("acl", &form);
        let loaded = read(format!("aclfile {}", file.0.display())).unwrap();
        for name in [&b"alice"[..], b"bob"] {
            assert!(loaded.users[name].accepts(&PasswordDigest::of(b"wonder")), "{}", form.escape_ascii());
        }
        assert!(loaded.config.users(Dialect::TRUSTING.check_command).unwrap() == loaded.users);
    }
}

#[test]
fn a_password_file_is_read_in_every_form() {
    for form in saved_forms("sé cret\nrest\n").into_iter().chain(saved_forms("sé cret")) {
        let file = Temporary::new("password", &form);
        assert_eq!(password_in(&file.0), Ok(Some("sé cret".into())), "{}", form.escape_ascii());
    }
    for form in saved_forms("\nsecret\n") {
        assert!(password_in(&Temporary::new("password", &form).0).unwrap_err().ends_with("first line is empty"));
    }
}

#[test]
fn a_file_in_mixed_encodings_is_refused_everywhere() {
    let mixed = b"# a comment in UTF-8, and a line that PowerShell has added\nh\0z\0 \x001\0";
    let (file, clean) = (Temporary::new("mixed", mixed), read("").unwrap());
    let reasons = [
        read(mixed).unwrap_err().reason,
        read(format!("aclfile {}", file.0.display())).unwrap_err().reason,
        password_in(&file.0).unwrap_err(),
        clean.config.rewrite(mixed, &clean.users).unwrap_err().to_owned(),
    ];
    assert!(reasons.iter().all(|reason| reason.contains("UTF-16")), "{reasons:?}");
}

#[test]
fn a_line_that_only_looks_right_is_refused_with_the_cause_and_without_its_password() {
    let table = [
        ("requirepass=top.secret", "equals sign"),
        ("requirepass=top.secret word", "equals sign"),
        ("requirepass = secret", "equals sign"),
        ("replicaof=127.0.0.1 6379", "equals sign"),
        ("bind = 127.0.0.1", "equals sign"),
        ("requirepass:top.secret word", "Bad directive"),
        ("requirepass\u{a0}top.secret word", "U+00A0"),
        ("maxmemory \u{a0}1gb", "U+00A0"),
        ("requirepass “top secret”", "quote U+201C"),
        ("\u{1b}[32mport 1", "control character U+001B"),
        ("user default on >secret –@dangerous", "dash U+2013"),
        ("user default on\u{a0}>secret", "U+00A0"),
        ("user default on >secret\u{a0}~* +@all", "U+00A0"),
    ];
    for (line, cause) in table {
        let shown = read(line).unwrap_err().to_string();
        assert!(shown.contains(cause) && !shown.contains("secret"), "{shown}");
    }
    assert_eq!(read("requirepass \"=a \"").unwrap().config.requirepass, b"=a ");
}

#[test]
fn variables_and_options_lose_white_space_at_their_end_and_say_so() {
    for value in ["secret\n", "secret\r", "secret \t", "\u{feff}secret\r\n"] {
        let environment = environment("SLOTCORE_REQUIREPASS", value).unwrap();
        let arguments = Arguments::parse(&["--masterauth".into(), value.into()]).unwrap();
        let sources =
            Sources { environment: &environment.variables, options: &arguments.options, ..Sources::default() };
        let config = load(sources).unwrap().config;
        assert_eq!([config.requirepass, config.masterauth], [b"secret"; 2]);
        assert!(
            environment.warnings[0].contains("SLOTCORE_REQUIREPASS") && arguments.warnings[0].contains("--masterauth")
        );
    }
    assert_eq!(environment("SLOTCORE_MAXMEMORY", "\r").unwrap().variables, []);
}

#[test]
fn white_space_is_no_password() {
    for name in ["SLOTCORE_REQUIREPASS", "SLOTCORE_PASSWORD_FILE"] {
        assert!(environment(name, " \n").unwrap_err().contains("only white space"));
        assert!(environment(name, "secret\rSLOTCORE_PORT=1").unwrap_err().contains("line end"));
    }
    assert!(Arguments::parse(&["--requirepass".into(), "\r".into()]).unwrap_err().contains("only white space"));
}

#[test]
fn an_error_names_its_variable() {
    let environment = environment("SLOTCORE_MAXMEMORY", "512Mi").unwrap();
    let error = load(Sources { environment: &environment.variables, ..Sources::default() }).unwrap_err();
    assert_eq!(error.file.as_deref(), Some("the variable SLOTCORE_MAXMEMORY"));
}
