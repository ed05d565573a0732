//! The modules of Redis that a node has built in. `keyspace::modules` has the table of their value types.
//!
//! A test walks the rows: each directive, view, metric and right that one names must exist.

/// The version that MODULE LIST gives for the modules that come with Redis: that of 8.8.0, which this node reports.
const REDIS_VERSION: i64 = 80800;

/// One module.
#[derive(Debug)]
pub struct BuiltInModule {
    /// As MODULE LIST names it.
    pub name: &'static str,
    pub version: i64,
    /// A part of the path of its file, in lower case.
    pub file: &'static str,
    /// Its arguments behind `loadmodule`, each with the directive that has replaced it.
    pub arguments: &'static [(&'static str, &'static str)],
    /// The files of the dashboard that show its data.
    pub views: &'static [&'static str],
    /// How the names of its own metrics begin. The keys of a module without any count among all keys.
    pub metrics: Option<&'static str>,
    /// The ACL categories of its commands, which the shipped user `application` has.
    pub categories: &'static [&'static str],
}

const OF_VALUES: BuiltInModule = BuiltInModule {
    name: "",
    version: REDIS_VERSION,
    file: "",
    arguments: &[],
    views: &["value.js"],
    metrics: None,
    categories: &[],
};

/// In the order of MODULE LIST.
pub const BUILT_IN_MODULES: &[BuiltInModule] = &[
    BuiltInModule { name: "ReJSON", file: "json", categories: &["@json"], ..OF_VALUES },
    BuiltInModule {
        name: "bf",
        file: "bloom",
        arguments: &[
            ("ERROR_RATE", "bf-error-rate"),
            ("INITIAL_SIZE", "bf-initial-size"),
            ("CF_MAX_EXPANSIONS", "cf-max-expansions"),
        ],
        categories: &["@bloom", "@cuckoo", "@cms", "@topk", "@tdigest"],
        ..OF_VALUES
    },
    BuiltInModule {
        name: "timeseries",
        file: "timeseries",
        arguments: &[
            ("CHUNK_SIZE_BYTES", "ts-chunk-size-bytes"),
            ("COMPACTION_POLICY", "ts-compaction-policy"),
            ("DUPLICATE_POLICY", "ts-duplicate-policy"),
            ("ENCODING", "ts-encoding"),
            ("IGNORE_MAX_TIME_DIFF", "ts-ignore-max-time-diff"),
            ("IGNORE_MAX_VAL_DIFF", "ts-ignore-max-val-diff"),
            ("RETENTION_POLICY", "ts-retention-policy"),
        ],
        categories: &["@timeseries"],
        ..OF_VALUES
    },
    BuiltInModule { name: "vectorset", version: 1, file: "vset", categories: &["@vectorset"], ..OF_VALUES },
    BuiltInModule {
        name: "search",
        file: "search",
        arguments: &[("TIMEOUT", "search-timeout"), ("DEFAULT_DIALECT", "search-default-dialect")],
        views: &["indexes.js", "memory.js", "value.js"],
        metrics: Some("slotcore_search_"),
        categories: &["@search"],
        ..OF_VALUES
    },
];

/// The directives, with their values, that the arguments of `loadmodule` stand for. `path` is that of the module's file.
pub fn directives_of(path: &[u8], arguments: &[Vec<u8>]) -> Vec<(&'static str, Vec<u8>)> {
    let path = String::from_utf8_lossy(path).to_ascii_lowercase();

    let known =
        || BUILT_IN_MODULES.iter().filter(|module| path.contains(module.file)).flat_map(|module| module.arguments);
    let directive = |name: &[u8]| known().find(|(argument, _)| name.eq_ignore_ascii_case(argument.as_bytes()));
    // Some arguments have no value, so any word may be a name.
    arguments.windows(2).filter_map(|pair| Some((directive(&pair[0])?.1, pair[1].clone()))).collect()
}
