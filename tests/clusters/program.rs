//! The entry points of slotcore, for simulated processes. They do what `src/main.rs` does, apart from what exists once
//! per real process: its title, its log and the table of commands.

use slotcore::commands::ROWS;
use slotcore::config::{Arguments, Config, Loaded, Sources, load};
use slotcore::engine::accounts::check_rule;
use slotcore::runtime::process::allocator::CountingAllocator;
use slotcore::runtime::process::log;
use slotcore::{admin, base, runtime};

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// Sets up what all nodes of a run share. Their logs go to standard output, which the kernel keeps apart.
pub fn prepare() {
    base::simulated::declare_simulated_system();
    ROWS.build_table_once();
    // The log of a failed seed must show keys, and the message of a panic.
    log::open(&Config { hide_user_data_from_log: false, ..Config::default() }).unwrap();
}

/// Runs a node with these options, on epoll, and returns its exit code.
pub fn node(arguments: &[String]) -> u8 {
    let backend = ["--io-backend".to_owned(), "epoll".to_owned()];
    start_node(&words(&[arguments, &backend].concat())).inspect_err(|line| log::complain(line)).map_or(1, |()| 0)
}

/// Runs `slotcore cluster` with these arguments, and returns its exit code.
pub fn cluster_tool(arguments: &[String]) -> u8 {
    let commands: Vec<&str> = ROWS.specs().map(|spec| spec.name).collect();
    admin::run(&words(arguments), &commands)
}

fn start_node(arguments: &[Vec<u8>]) -> Result<(), String> {
    let Arguments { file, options, .. } = Arguments::parse(arguments)?;
    let sources = Sources { folder: "", file: file.as_deref(), stdin: None, environment: &[], options: &options };
    let Loaded { mut config, aclfile_rows, .. } = load(sources).map_err(|error| error.to_string())?;
    let users = config.users_with(&aclfile_rows, check_rule).map_err(|error| error.to_string())?;
    std::env::set_current_dir(&config.dir).map_err(|error| format!("Can't chdir to '{}': {error}", config.dir))?;
    let discoverer = admin::Discoverer::new(&mut config);
    let companion = discoverer.map(|discoverer| Box::new(|| discoverer.run()) as runtime::Companion);
    let file = file.map_or_else(String::new, |path| path.display().to_string());
    runtime::start(config, users, None, file, companion, || {})
}

fn words(arguments: &[String]) -> Vec<Vec<u8>> {
    arguments.iter().map(|argument| argument.as_bytes().to_vec()).collect()
}
