//! Directives in environment variables: `SLOTCORE_<DIRECTIVE>`, which is how containers are configured, and a password in the
//! file that `SLOTCORE_PASSWORD_FILE` names, which is how they are given secrets.
//!
//! A variable is read like an option of the command line with one value: `SLOTCORE_SAVE="900 1 300 10"` is
//! `--save "900 1 300 10"`. One that is empty is none, because compose files write `${NAME:-}` for what the user has not set; `""` is
//! a value that is empty. Called by `main` and by `admin`, for passwords.

use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use super::DIRECTIVES;
use super::include::path_of;
use super::line::{clean_value, quoted};
use super::passwords::{PASSWORD_FILE_VARIABLE, asks_for_password, password_in};
use crate::base::sorting::CompactSort;
use crate::base::text::{trim, trim_line_ends, trim_value};

/// What all variables of ours begin with.
const PREFIX: &[u8] = b"SLOTCORE_";
/// Directives that protect, though CONFIG knows nothing of them.
const ONLY_IN_FILES: [&str; 2] = ["rename-command", "user"];

/// What the environment says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Environment {
    /// Those that set directives, in the order of their names; the password file comes first.
    pub variables: Vec<Variable>,
    /// Variables that look like ours and set nothing, and values that were cleaned: one line each.
    pub warnings: Vec<String>,
    /// The names of variables that ask for a password and have no effect, such as `REDIS_PASSWORD`.
    pub ignored_passwords: Vec<String>,
}

/// A variable that sets directives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Variable {
    pub name: String,
    /// The directives as lines of a file.
    pub lines: Vec<u8>,
}

/// The variables of this process, names and values. An env file with a byte order mark, or with blanks around `=`,
/// gives names with these. They are removed.
pub fn process_variables() -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
    std::env::vars_os().map(|(name, value)| {
        let (name, value) = (name.into_vec(), value.into_vec());
        let value = if name.ends_with(b" ") { value.trim_ascii_start().to_vec() } else { value };
        (trim(&name).to_vec(), value)
    })
}

/// The value of a variable of this process, without line ends. `None` if it is not set, or empty.
pub fn process_variable(name: &str) -> Option<Vec<u8>> {
    let (_, value) = process_variables().find(|(found, _)| found == name.as_bytes())?;
    Some(trim_line_ends(&value).to_vec()).filter(|value| !value.is_empty())
}

/// The path in `SLOTCORE_PASSWORD_FILE` of this process.
pub fn password_file() -> Option<PathBuf> {
    process_variable(PASSWORD_FILE_VARIABLE).map(|path| path_of(trim_value(&path)))
}

impl Environment {
    /// Reads the variables, names and values.
    ///
    /// # Errors
    /// One line: the file of the password cannot be read, or a value is damaged.
    pub fn read(variables: impl Iterator<Item = (Vec<u8>, Vec<u8>)>) -> Result<Environment, String> {
        Environment::read_in(Path::new(""), variables)
    }

    /// As `read`, for a node that was started in this folder.
    ///
    /// # Errors
    /// As `read`.
    pub fn read_in(folder: &Path, variables: impl Iterator<Item = (Vec<u8>, Vec<u8>)>) -> Result<Environment, String> {
        let mut variables: Vec<_> = variables.filter(|(_, value)| !value.is_empty()).collect();
        variables.compact_sort();
        let mut environment = Environment::default();
        if let Some((_, path)) = variables.iter().find(|(name, _)| name == PASSWORD_FILE_VARIABLE.as_bytes()) {
            environment.take_password_file(folder, path)?;
        }
        for (name, value) in variables.iter().filter(|(name, _)| name != PASSWORD_FILE_VARIABLE.as_bytes()) {
            environment.take(name, value)?;
        }
        Ok(environment)
    }

    fn take_password_file(&mut self, folder: &Path, path: &[u8]) -> Result<(), String> {
        let path = self.clean(PASSWORD_FILE_VARIABLE, "requirepass", path)?;
        let Some(password) = password_in(&folder.join(path_of(path)))? else { return Ok(()) };
        if str::from_utf8(&password).is_err() {
            self.warnings.push(format!(
                "the encoding of {PASSWORD_FILE_VARIABLE} is not UTF-8: clients must send the same bytes"
            ));
        }
        self.set(PASSWORD_FILE_VARIABLE, "requirepass", &quoted(&password));
        self.set(PASSWORD_FILE_VARIABLE, "masterauth", &quoted(&password));
        Ok(())
    }

    fn take(&mut self, name: &[u8], value: &[u8]) -> Result<(), String> {
        let shown = String::from_utf8_lossy(name);
        match directive_of(name) {
            Some(_) if is_address_of_service(name, value) => self.warnings.push(format!(
                "{shown} is passed over: it is what Kubernetes sets for a service named 'slotcore...', and no setting"
            )),
            // Images and scripts name the system's user so, who is no account.
            Some("user") if !trim(value).iter().any(u8::is_ascii_whitespace) => {
                self.warnings.push(format!("{shown} is passed over: it has a name and no rules"))
            }
            // Their words stand as in a file.
            Some(directive) if ONLY_IN_FILES.contains(&directive) => self.set(&shown, directive, trim(value)),
            Some(directive) => match self.clean(&shown, directive, value)? {
                [] => {}
                value => self.set(&shown, directive, &quoted(value)),
            },
            None if hides_our_variables(value) => return Err(has_line_end(&format!("the variable {shown}"))),
            None => {
                if asks_for_password(name, value) {
                    self.ignored_passwords.push(shown.to_string());
                }
                if name.starts_with(PREFIX) && !is_about_service(name, value) {
                    self.warnings
                        .push(format!("the environment variable {shown} names no directive and is passed over"))
                }
            }
        }
        Ok(())
    }

    fn clean<'v>(&mut self, name: &str, directive: &str, value: &'v [u8]) -> Result<&'v [u8], String> {
        let source = format!("the variable {name}");
        let value = clean_value(&source, directive.as_bytes(), value, &mut self.warnings)?;
        if value.contains(&b'\r') {
            return Err(has_line_end(&source));
        }
        Ok(value)
    }

    fn set(&mut self, name: &str, directive: &str, words: &[u8]) {
        let lines = [directive.as_bytes(), b" ", words, b"\n"].concat();
        self.variables.push(Variable { name: name.to_owned(), lines });
    }
}

/// An env file with CR line ends becomes one variable, which has all further lines in its value. Returns true if one of
/// these lines is meant for this node.
fn hides_our_variables(value: &[u8]) -> bool {
    let is_ours = |line: &[u8]| {
        let Some(sign) = memchr::memchr(b'=', line) else { return false };
        let (name, value) = (trim(&line[..sign]), &line[sign + 1..]);
        name.starts_with(PREFIX) || asks_for_password(name, value)
    };
    value.split(|byte| *byte == b'\r').skip(1).any(is_ours)
}

fn has_line_end(source: &str) -> String {
    format!("{source} has a line end (CR) inside its value. Save its file with LF line ends")
}

/// Kubernetes tells every container of a namespace where its services are, in variables named after them. For a service named
/// `slotcore-cluster`, `SLOTCORE_CLUSTER_PORT` is `tcp://10.0.0.1:6379`: the only one of them that can have a directive's name.
fn is_address_of_service(name: &[u8], value: &[u8]) -> bool {
    let protocols: [&[u8]; 3] = [b"tcp://", b"udp://", b"sctp://"];
    name.ends_with(b"_PORT") && protocols.iter().any(|protocol| value.starts_with(protocol))
}

/// The others: `..._SERVICE_HOST`, `..._SERVICE_PORT`, `..._SERVICE_PORT_CLIENTS`, `..._PORT_6379_TCP`, `..._PORT_6379_TCP_ADDR`.
fn is_about_service(name: &[u8], value: &[u8]) -> bool {
    let name = String::from_utf8_lossy(name);
    let has_port_number =
        name.rsplit_once("_PORT_").is_some_and(|(_, rest)| rest.starts_with(|c: char| c.is_ascii_digit()));
    has_port_number
        || name.contains("_SERVICE_PORT")
        || name.ends_with("_SERVICE_HOST")
        || is_address_of_service(name.as_bytes(), value)
}

/// The directive that a variable names: in capitals, with `_` for `-`.
fn directive_of(variable: &[u8]) -> Option<&'static str> {
    let wanted = variable.strip_prefix(PREFIX)?;
    let is_wanted = |name: &&str| {
        name.bytes().map(|byte| if byte == b'-' { b'_' } else { byte.to_ascii_uppercase() }).eq(wanted.iter().copied())
    };
    DIRECTIVES.iter().flat_map(super::Directive::names).chain(ONLY_IN_FILES).find(is_wanted)
}

#[cfg(test)]
mod tests {
    use super::super::file::{Sources, load};
    use super::*;

    fn read(variables: &[(&str, &str)]) -> Environment {
        let bytes = variables.iter().map(|(name, value)| (name.as_bytes().to_vec(), value.as_bytes().to_vec()));
        Environment::read(bytes).unwrap()
    }

    fn lines(environment: &Environment) -> Vec<u8> {
        environment.variables.iter().flat_map(|variable| variable.lines.clone()).collect()
    }

    #[test]
    fn every_directive_has_a_variable_of_its_own() {
        for directive in DIRECTIVES {
            let variable = format!("SLOTCORE_{}", directive.name.to_ascii_uppercase().replace('-', "_"));
            let named = directive_of(variable.as_bytes()).map(|name| name.replace('-', "_"));
            assert_eq!(named, Some(directive.name.replace('-', "_")));
        }
        assert_eq!(directive_of(b"SLOTCORE_SLAVEOF"), Some("slaveof"));
        for name in ["SLOTCORE_", "SLOTCORE_port", "PORT", "SLOTCORE_PORTS", "SLOTCORE_CLUSTER-ENABLED"] {
            assert_eq!(directive_of(name.as_bytes()), None, "{name}");
        }
    }

    #[test]
    fn variables_become_lines_and_empty_ones_none() {
        let environment = read(&[
            ("SLOTCORE_SAVE", "900 1 300 10"),
            ("HOME", "/root"),
            ("SLOTCORE_PORT", "7000"),
            ("SLOTCORE_CLUSTER_ANNOUNCE_PORT", ""),
            ("SLOTCORE_REQUIREPASS", "two\n\"words\""),
        ]);
        let expected = "port \"7000\"\nrequirepass \"two\\n\\\"words\\\"\"\nsave \"900 1 300 10\"\n";
        assert_eq!((lines(&environment), environment.warnings.len()), (expected.as_bytes().to_vec(), 0));
        let loaded = load(Sources { environment: &environment.variables, ..Sources::default() }).unwrap();
        assert_eq!((loaded.config.port, loaded.config.requirepass.as_slice()), (7000, &b"two\n\"words\""[..]));
        assert_eq!(loaded.config.save.len(), 2);
        let cleared =
            load(Sources { environment: &read(&[("SLOTCORE_SAVE", "\"\"")]).variables, ..Sources::default() });
        assert_eq!(cleared.unwrap().config.save, []);
    }

    #[test]
    fn what_names_nothing_is_said() {
        let environment = read(&[("SLOTCORE_PROT", "1"), ("SLOTCORE_X", "")]);
        let [unknown] = environment.warnings.as_slice() else { panic!("{:?}", environment.warnings) };
        assert!(environment.variables.is_empty() && unknown.contains("SLOTCORE_PROT names no"));
    }

    #[test]
    fn what_kubernetes_says_of_services_is_no_setting() {
        for service in [
            "SLOTCORE",
            "SLOTCORE_CLUSTER",
            "SLOTCORE_TLS",
            "SLOTCORE_METRICS",
            "SLOTCORE_CLUSTER_ANNOUNCE",
            "SLOTCORE_A",
        ] {
            let variables = [
                ("SERVICE_HOST", "10.0.0.1"),
                ("SERVICE_PORT", "6379"),
                ("SERVICE_PORT_CLIENTS", "6379"),
                ("PORT", "tcp://10.0.0.1:6379"),
                ("PORT_6379_TCP", "tcp://10.0.0.1:6379"),
                ("PORT_6379_TCP_PROTO", "tcp"),
                ("PORT_6379_TCP_PORT", "6379"),
                ("PORT_6379_TCP_ADDR", "10.0.0.1"),
            ]
            .map(|(name, value)| (format!("{service}_{name}"), value));
            let environment = read(&variables.each_ref().map(|(name, value)| (name.as_str(), *value)));
            let is_directive = service != "SLOTCORE_A";
            assert_eq!(
                (environment.variables.len(), environment.warnings.len()),
                (0, usize::from(is_directive)),
                "{service}"
            );
        }
        let environment = read(&[("SLOTCORE_REQUIREPASS", "tcp://x"), ("SLOTCORE_PORT", "7000")]);
        assert_eq!(lines(&environment), b"port \"7000\"\nrequirepass \"tcp://x\"\n");
    }

    #[test]
    fn what_only_files_have_is_read_from_variables_too() {
        let environment = read(&[("SLOTCORE_RENAME_COMMAND", "FLUSHALL ''"), ("SLOTCORE_USER", "default on >x")]);
        assert_eq!(lines(&environment), b"rename-command FLUSHALL ''\nuser default on >x\n");
        for system_user in ["redis", "1000:1000", "default"] {
            let environment = read(&[("SLOTCORE_USER", system_user)]);
            assert_eq!((environment.variables.len(), environment.warnings.len()), (0, 1), "{system_user}");
        }
    }

    #[test]
    fn a_password_file_sets_both_passwords_and_a_variable_wins_over_it() {
        let path = std::env::temp_dir().join(format!("slotcore-password-{}", std::process::id()));
        let variable = |path: &Path| (PASSWORD_FILE_VARIABLE.to_owned(), path.display().to_string());
        std::fs::write(&path, "se cret\r\nrest\n").unwrap();
        let (name, value) = variable(&path);
        let both = read(&[(&name, &value), ("SLOTCORE_MASTERAUTH", "other")]);
        assert_eq!(lines(&both), b"requirepass \"se cret\"\nmasterauth \"se cret\"\nmasterauth \"other\"\n");
        for none in ["", "\n", "\r\nsecret\n"] {
            std::fs::write(&path, none).unwrap();
            assert!(password_in(&path).unwrap_err().ends_with("its first line is empty"));
        }
        assert_eq!(read(&[(&name, "/dev/null")]), Environment::default());
        std::fs::write(&path, vec![b'x'; (64 << 10) + 1]).unwrap();
        assert!(password_in(&path).unwrap_err().contains("longer than"));
        std::fs::remove_file(&path).unwrap();
        let missing = password_in(&path).unwrap_err();
        assert!(missing.contains("slotcore-password") && missing.ends_with("No such file or directory"), "{missing}");
        assert_eq!(read(&[(&name, "")]), Environment::default());
    }

    #[test]
    fn an_env_file_with_cr_line_ends_is_refused_whichever_variable_comes_first() {
        let read = |value: &str| Environment::read([(b"TZ".to_vec(), value.into())].into_iter()).map(drop);
        for value in ["UTC\rSLOTCORE_REQUIREPASS=secret\r", "UTC\rLANG=C\rREDIS_PASSWORD=secret"] {
            assert_eq!(read(value), Err(has_line_end("the variable TZ")));
        }
        assert_eq!(read("UTC\rLANG=C\r"), Ok(()));
    }

    #[test]
    fn a_password_is_not_cut_off_at_a_cr_inside_its_line() {
        let path = std::env::temp_dir().join(format!("slotcore-password-cr-{}", std::process::id()));
        std::fs::write(&path, "a\rlongsecret\n").unwrap();
        let read = password_in(&path);
        std::fs::remove_file(&path).unwrap();
        assert!(read.unwrap_err().contains("(CR)"));
    }
}
