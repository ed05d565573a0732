//! Where a node with several cores may answer as no node with one core would. docs/differences.md has the same table.

/// One allowed difference. Each place where the test allows one names it.
#[derive(Clone, Copy, Debug)]
pub enum Exception {
    PipelineOrder,
    PushOrder,
    Invalidations,
}

/// The subject of each exception, and what a client can see.
const TABLE: [(Exception, &str, &str); 3] = [
    (
        Exception::PipelineOrder,
        "Pipelines",
        "Commands with keys of different cores run in parallel, so the later one can take effect first. A command \
         without keys runs after all earlier commands of its connection, and before all later ones",
    ),
    (
        Exception::PushOrder,
        "Order of pushes",
        "The messages, invalidations and `MONITOR` lines of a request can arrive after the replies and pushes of \
         requests that run at the same time. They arrive before those of any request that is sent after its reply",
    ),
    (
        Exception::Invalidations,
        "Invalidations",
        "A client can be told of a flush more than once. With `BCAST`, each core groups its own keys. Invalidations \
         that are in flight when a client begins or ends its tracking are dropped",
    ),
];

#[test]
fn the_manual_has_the_same_exceptions() {
    let manual = include_str!("../../../../docs/differences.md");
    let section =
        manual.split("\n## ").find(|section| section.starts_with("Several cores")).expect("the section exists");
    let rows: Vec<&str> = section.lines().filter(|line| line.starts_with("| ")).skip(1).collect();
    assert_eq!(rows, TABLE.map(|(_, subject, text)| format!("| {subject} | {text} |")));
}
