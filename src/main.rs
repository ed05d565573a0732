//! The entry point: reads the arguments and the configuration, then runs a tool or starts the node.

use std::io::Read;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;
use std::process::ExitCode;

use nix::unistd::{AccessFlags, eaccess};
use slotcore::acl::DEFAULT_USER;
use slotcore::admin::{self, ConsoleUse};
use slotcore::base::version::{COMMIT, IS_DIRTY, REDIS_VERSION, VERSION};
use slotcore::commands::ROWS;
use slotcore::config::{Arguments, Environment, Loaded, Sources, check_ignored_passwords, load, process_variables};
use slotcore::engine::accounts::check_rule;
use slotcore::engine::spec::Trait;
use slotcore::runtime;
use slotcore::runtime::check_aof::WithoutCopy;
use slotcore::runtime::process::restart::Invocation;
use slotcore::tls::{self, Credentials};

#[global_allocator]
static ALLOCATOR: runtime::process::allocator::CountingAllocator = runtime::process::allocator::CountingAllocator;

const USAGE: &str = "\
Usage: slotcore [/path/to/redis.conf] [options] [-]
       slotcore - (read config from stdin)
       slotcore -v or --version
       slotcore -h, --help or help [TOOL]
       slotcore --completion bash (prints what lets the shell complete the words of these tools)
";

/// What `--help` prints after [`USAGE`] and the tools.
const NOTES: &str = "\
Every directive of redis.conf can be given as an option: --port 7000 --cores 2 --save \"\"
and as an environment variable, which wins over the file: SLOTCORE_PORT=7000 SLOTCORE_CLUSTER_ENABLED=yes
SLOTCORE_PASSWORD_FILE names a file with the password (requirepass and masterauth).

Examples:
       slotcore                        (default configuration, port 6379)
       slotcore /etc/redis/7000.conf
       slotcore --port 7000 --cluster-enabled yes
       slotcore /etc/redis/7000.conf --loglevel verbose -
";

/// slotcore accepts the name of each of these programs after `redis-` or `valkey-`, as its own name or as its first
/// argument.
const PEER_PROGRAMS: [&[u8]; 4] = [b"server", b"sentinel", b"check-aof", b"check-rdb"];
const NO_SENTINEL: &str = "slotcore has no Sentinel mode. The members of a failover group (group-name) answer Sentinel's \
                           clients themselves. redis-sentinel of Redis can monitor slotcore nodes too.";

/// Rust's runtime allocates before it calls `main`.
// SAFETY: the loader calls each function of this section once. This one needs nothing of the runtime.
#[used]
#[allow(unsafe_code)]
#[unsafe(link_section = ".init_array")]
static BEFORE_MAIN: extern "C" fn() = slotcore::runtime::postpone_huge_pages;

fn main() -> ExitCode {
    runtime::process::survive_file_size_limit();
    let words: Vec<Vec<u8>> = std::env::args_os().map(OsStringExt::into_vec).collect();
    let arguments = match meant(&words) {
        Ok(arguments) => arguments,
        Err(line) => return fail(&line),
    };
    let arguments = arguments.as_slice();
    match arguments.first().map(Vec::as_slice) {
        Some(b"-v" | b"--version") => {
            println!("{}", version(&words));
            return ExitCode::SUCCESS;
        }
        Some(b"-h" | b"--help") => {
            print!("{USAGE}{}\n{NOTES}", admin::usage_of_tools());
            return ExitCode::SUCCESS;
        }
        Some(b"--completion") => return ExitCode::from(admin::completion(&arguments[1..])),
        Some(b"check-aof") => return check_aof(&arguments[1..]),
        Some(b"check-rdb") => return check_rdb(&arguments[1..]),
        Some(b"health") => return ExitCode::from(admin::health(&arguments[1..])),
        Some(b"leave") => return ExitCode::from(admin::leave(&arguments[1..])),
        Some(b"dashboard") => return ExitCode::from(admin::dashboard(&arguments[1..], console_use_of)),
        Some(b"top") => return ExitCode::from(admin::top(&arguments[1..])),
        Some(b"announce") => return ExitCode::from(admin::announce(&arguments[1..])),
        Some(b"cluster") => {
            let commands: Vec<&str> = ROWS.specs().map(|spec| spec.name).collect();
            return ExitCode::from(admin::run(&arguments[1..], &commands));
        }
        _ if arguments.iter().any(|word| word == b"--sentinel") => return fail(NO_SENTINEL),
        _ => {}
    }
    let (Loaded { mut config, users, mut warnings, .. }, file, input) = match read_configuration(arguments) {
        Ok(read) => read,
        Err(line) => return fail(&line),
    };
    let invocation = Invocation::new(words, input);
    let tls = match tls::is_wanted(&config).then(|| Credentials::load(&config)).transpose() {
        Ok(tls) => tls,
        Err(error) => return fail(&config.error_at(error.directive, &error.reason).to_string()),
    };
    if let Err(error) = runtime::process::show_title(&config, &file) {
        warnings.push(format!("Can't change the title of the process, every user can read its arguments: {error}"));
    }
    runtime::process::keep_files_from_others();
    let leave_arguments = admin::arguments_to_leave(arguments);
    if let Err(line) =
        std::env::set_current_dir(&config.dir).map_err(|e| format!("Can't chdir to '{}': {e}", config.dir))
    {
        return fail(&line);
    }
    if let Err(error) = eaccess(".", AccessFlags::W_OK)
        && !config.save.is_empty()
    {
        let dir = &config.dir;
        warnings
            .push(format!("Can't write to '{dir}' ({error}): snapshots will fail, and so will a shutdown that saves"));
    }
    if let Err(line) = runtime::process::log::open(&config) {
        return fail(&line);
    }
    let is_supervised = runtime::process::supervisor::meet(config.supervised);
    if config.daemonize
        && !is_supervised
        && let Err(line) = runtime::process::detach(&mut config)
    {
        tracing::error!("{line}");
        return fail(&line);
    }
    warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    config.log_settings_without_effect(|_| true);
    let discoverer = admin::Discoverer::new(&mut config);
    let companion = discoverer.map(|discoverer| Box::new(|| discoverer.run()) as runtime::Companion);
    let prepared = || {
        leave_arguments();
        runtime::process::log::start_writer();
    };
    match runtime::start(config, users, tls, file, companion, prepared).and_then(|()| invocation.repeat_if_requested())
    {
        Ok(()) => runtime::process::exit(0),
        Err(line) => {
            tracing::error!("{line}");
            runtime::process::log::complain(&line);
            runtime::process::exit(1)
        }
    }
}

/// What the row of a command tells the dashboard's console, which cannot import the rows.
fn console_use_of(name: &str) -> ConsoleUse {
    match ROWS.specs().find(|spec| spec.name == name) {
        Some(spec) if spec.has(Trait::SetsUpConnection) => ConsoleUse::NeedsConnection,
        Some(spec) if spec.has(Trait::OnlyReports) => ConsoleUse::OnlyReports,
        _ => ConsoleUse::ByFlags,
    }
}

/// Returns the one of [`PEER_PROGRAMS`] that the program was called as, and the arguments after it.
///
/// The name is that of the file or link that was called. If the first argument is such a name, that one counts instead:
/// compose files for the Redis image contain `command: redis-server /etc/redis.conf`.
fn program(words: &[Vec<u8>]) -> (Option<&'static [u8]>, &[Vec<u8>]) {
    let peer_program = |name: &[u8]| {
        let name = name.strip_prefix(b"redis-").or_else(|| name.strip_prefix(b"valkey-"))?;
        PEER_PROGRAMS.into_iter().find(|program| *program == name)
    };
    let [called, arguments @ ..] = words else { return (None, &[]) };
    match arguments {
        [first, rest @ ..] if peer_program(first).is_some() => (peer_program(first), rest),
        _ => (called.rsplit(|byte| *byte == b'/').next().and_then(peer_program), arguments),
    }
}

/// The output of `--version`. If the program is called as redis-server, the output has the format that tools expect of
/// it.
fn version(words: &[Vec<u8>]) -> String {
    match program(words).0 {
        Some(b"server") => format!(
            "Redis server v={REDIS_VERSION} sha={COMMIT}:{IS_DIRTY} malloc=mimalloc bits=64 build=0 slotcore={VERSION}"
        ),
        _ => format!("slotcore v={VERSION} redis_version={REDIS_VERSION} bits=64 sha={COMMIT}:{IS_DIRTY}"),
    }
}

/// Returns the arguments without the program's name. The name of a Redis tool becomes the matching subcommand, for
/// example `check-aof` for `redis-check-aof`. `help` becomes `--help`, after the tool that it names.
///
/// # Errors
/// One line for the user: slotcore does not include this program of Redis.
fn meant(words: &[Vec<u8>]) -> Result<Vec<Vec<u8>>, String> {
    let (program, rest) = program(words);
    Ok(match (program, rest) {
        (Some(b"sentinel"), _) => return Err(NO_SENTINEL.to_owned()),
        (Some(tool @ (b"check-aof" | b"check-rdb")), _) => [&[tool.to_vec()], rest].concat(),
        // A configuration file may have that name.
        (_, [first, tool @ ..]) if first == b"help" && !Path::new("help").is_file() => {
            let is_tool = tool.first().is_some_and(|name| admin::is_tool(name));
            [if is_tool { tool } else { &[] }, &[b"--help".to_vec()]].concat()
        }
        _ => rest.to_vec(),
    })
}

/// Checks whether append-only files are complete. With `--fix`, cuts off an incomplete end. With
/// `--truncate-to-timestamp`, cuts off what was written later.
fn check_aof(arguments: &[Vec<u8>]) -> ExitCode {
    let admin::CheckAof { path, fix, force, truncate_to_s } = match admin::check_aof(arguments) {
        Ok(Some(asked)) => asked,
        Ok(None) => return ExitCode::SUCCESS,
        Err(line) => return fail(&line),
    };
    let print = &mut |line| println!("{line}");
    let without_copy = if force { WithoutCopy::GoOn } else { WithoutCopy::Stop };
    let outcome = match truncate_to_s {
        Some(time_s) => runtime::check_aof::truncate_to_timestamp(&path, time_s, without_copy, print),
        None => runtime::check_aof::check(&path, fix.then_some(without_copy), print),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(line) => fail(&line),
    }
}

/// Checks whether an RDB file is complete and undamaged.
fn check_rdb(arguments: &[Vec<u8>]) -> ExitCode {
    let path = match admin::check_rdb(arguments) {
        Ok(Some(path)) => path,
        Ok(None) => return ExitCode::SUCCESS,
        Err(line) => return fail(&line),
    };
    match runtime::check_aof::check_rdb(&path, &mut |line| println!("{line}")) {
        Ok(()) => ExitCode::SUCCESS,
        Err(line) => fail(&line),
    }
}

fn fail(line: &str) -> ExitCode {
    runtime::process::log::complain(line);
    ExitCode::FAILURE
}

/// Returns the configuration, the absolute path of its file, which is empty if there is none, and what was read from
/// standard input.
fn read_configuration(arguments: &[Vec<u8>]) -> Result<(Loaded, String, Option<Vec<u8>>), String> {
    let arguments = Arguments::parse(arguments)?;
    let mut stdin = Vec::new();
    if arguments.stdin {
        std::io::stdin().read_to_end(&mut stdin).map_err(|error| format!("Can't read standard input: {error}"))?;
    }
    let environment = Environment::read(process_variables())?;
    let sources = Sources {
        folder: "",
        file: arguments.file.as_deref(),
        stdin: arguments.stdin.then_some(stdin.as_slice()),
        environment: &environment.variables,
        options: &arguments.options,
    };
    let loaded = load(sources).map_err(|error| error.to_string())?;
    let of_names = ROWS.build_table(&loaded.config).map_err(|error| error.to_string())?;
    // Only now are the names of commands known.
    let users = loaded.config.users_with(&loaded.aclfile_rows, check_rule).map_err(|error| error.to_string())?;
    let file = arguments.file.as_deref().map(|path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned()));
    let file = file.map_or_else(String::new, |path| path.display().to_string());
    let mut warnings = [environment.warnings, arguments.warnings, loaded.warnings, of_names].concat();
    if users[DEFAULT_USER].is_open() {
        warnings.extend(check_ignored_passwords(&environment.ignored_passwords, loaded.config.protected_mode)?);
    }
    Ok((Loaded { users, warnings, ..loaded }, file, arguments.stdin.then_some(stdin)))
}

#[cfg(test)]
mod tests {
    use super::meant;

    #[test]
    fn the_name_of_a_program_of_redis_says_what_is_meant() {
        let words = |line: &str| line.split_whitespace().map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>();
        for (line, arguments) in [
            ("slotcore redis-server /etc/redis.conf --port 1", "/etc/redis.conf --port 1"),
            ("/usr/bin/redis-server /etc/redis.conf", "/etc/redis.conf"),
            ("slotcore redis-server", ""),
            ("slotcore /etc/redis.conf redis-server", "/etc/redis.conf redis-server"),
            ("", ""),
            ("slotcore valkey-server --port 1", "--port 1"),
            ("/usr/bin/valkey-check-rdb dump.rdb", "check-rdb dump.rdb"),
            ("slotcore help", "--help"),
            ("slotcore help me", "--help"),
            ("slotcore help cluster check", "cluster check --help"),
            ("/usr/bin/redis-check-aof --fix a.manifest", "check-aof --fix a.manifest"),
            ("slotcore redis-check-rdb dump.rdb", "check-rdb dump.rdb"),
        ] {
            assert_eq!(meant(&words(line)), Ok(words(arguments)), "{line}");
        }
        for line in ["/usr/bin/redis-sentinel s.conf", "slotcore redis-sentinel s.conf"] {
            assert!(meant(&words(line)).is_err_and(|line| line.contains("no Sentinel mode")), "{line}");
        }
    }
}
