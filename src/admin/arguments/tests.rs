//! The command line, read.

use super::*;

fn read(line: &str) -> Result<Invocation, Failure> {
    let words: Vec<Vec<u8>> = line.split_whitespace().map(|word| word.as_bytes().to_vec()).collect();
    parse(&words, Environment::default())
}

fn command(line: &str) -> Command {
    read(line).unwrap_or_else(|failure| panic!("{line}: {failure:?}")).command
}

fn node(host: &str, port: u16) -> HostPort {
    HostPort { host: host.to_owned(), port }
}

fn words(line: &str) -> Vec<Vec<u8>> {
    line.split(' ').map(|word| word.as_bytes().to_vec()).collect()
}

#[test]
fn line_ends_are_removed_except_from_the_command_of_call() {
    let read = |line: &str| parse(&words(line), Environment::default()).unwrap();
    let clean = read("check a:1 -a secret --tls --cacert ca.crt");
    for line in [
        "check -a secret\n --tls --cacert ca.crt a:1\r",
        "check a:1 --pass=secret --tls --cacert=ca.crt\r",
        "check a:1 -a \u{feff}secret --cacert ca.crt --tls \r",
    ] {
        assert_eq!(read(line), clean, "{line:?}");
    }
    let Command::Call { words: sent, .. } = read("call a:1 SET key value\n").command else { panic!() };
    assert_eq!(sent, words("SET key value\n"));
}

#[test]
fn options_stand_anywhere_and_in_their_long_and_short_forms() {
    for line in [
        "create a:1 b:2 c:3 d:4 e:5 f:6 --cluster-replicas 1 --cluster-yes",
        "--yes create a:1 b:2 --replicas 1 c:3 d:4 e:5 f:6",
    ] {
        let invocation = read(line).unwrap();
        assert!(invocation.settings.yes);
        let Command::Create { nodes, replicas: 1 } = invocation.command else { panic!() };
        assert_eq!((nodes.len(), &nodes[0]), (6, &node("a", 1)));
    }
}

#[test]
fn addresses_take_every_form_that_nodes_are_shown_in() {
    for (word, host) in [("h:7", "h"), ("10.0.0.1:7@17", "10.0.0.1"), ("[::1]:7", "::1"), ("::1:7", "::1")] {
        assert_eq!(command(&format!("info {word}")), Command::Info { node: node(host, 7), json: false });
    }
    assert_eq!(command("info h --json 7"), Command::Info { node: node("h", 7), json: true });
    for word in ["h", "h:", ":7", "h:0", "h:65536", "h:x", "h:-1"] {
        assert!(matches!(read(&format!("info {word}")), Err(Failure::Usage(_))), "{word}");
    }
}

#[test]
fn each_subcommand_is_built_from_its_words() {
    let replica = |id: Option<&str>| NewRole::Replica(id.map(str::to_owned));
    let add = |role| Command::AddNode { new: node("n", 1), existing: node("e", 2), role };
    let call = |line: &str, only| Command::Call { node: node("h", 7), words: words(line), only };
    let cases = [
        ("check h:7 --search-multiple-owners", Command::Check { node: node("h", 7), search_owners: true, json: false }),
        ("add-node n:1 e:2", add(NewRole::Primary)),
        ("add-node n:1 e:2 --cluster-slave", add(replica(None))),
        ("add-node n:1 e:2 --cluster-replica --cluster-master-id AB", add(replica(Some("ab")))),
        ("del-node h:7 ABC", Command::DelNode { node: node("h", 7), id: "abc".to_owned() }),
        ("check -h 10.0.0.1 -p 7", Command::Check { node: node("10.0.0.1", 7), search_owners: false, json: false }),
        ("info -p 7", Command::Info { node: node("127.0.0.1", 7), json: false }),
        ("call h:7 PING", call("PING", Only::All)),
        ("call h:7 SET a -1 --yes --cluster-only-masters", call("SET a -1 --yes", Only::Primaries)),
        ("call h:7 --only-replicas ECHO", call("ECHO", Only::Replicas)),
        ("call h:7 GET --cluster-x", call("GET --cluster-x", Only::All)),
        ("call h:7 -- ECHO --cluster-yes -a", call("ECHO --cluster-yes -a", Only::All)),
        (
            "reshard h:7 --cluster-from A,b --cluster-to C --cluster-slots 7 --cluster-timeout 9 --replace",
            Command::Reshard {
                node: node("h", 7),
                wish: Wish {
                    from: Some(vec!["a".to_owned(), "b".to_owned()]),
                    to: Some("c".to_owned()),
                    slots: Some(7),
                },
                moving: Moving { timeout: Duration::from_millis(9), pipeline: 10, replace: true, key_by_key: false },
            },
        ),
        (
            "rebalance --cluster-weight a=1 B=2.5 h:7 --cluster-use-empty-masters --pipeline 50",
            Command::Rebalance {
                node: node("h", 7),
                balance: Balance {
                    weights: vec![("a".to_owned(), 1.0), ("b".to_owned(), 2.5)],
                    use_empty: true,
                    threshold_percent: 2.0,
                    simulate: false,
                },
                moving: Moving { timeout: Duration::from_secs(60), pipeline: 50, replace: false, key_by_key: false },
            },
        ),
        (
            "fix h:7 --cluster-search-multiple-owners",
            Command::Fix {
                node: node("h", 7),
                extent: Extent { search_owners: true, without_unreachable: false },
                moving: Moving { timeout: Duration::from_secs(60), pipeline: 10, replace: false, key_by_key: false },
            },
        ),
        ("reshard h:7 --cluster-use-atomic-slot-migration --no-auth-warning -a x", {
            let moving = Moving { timeout: Duration::from_secs(60), pipeline: 10, replace: false, key_by_key: false };
            Command::Reshard { node: node("h", 7), wish: Wish { from: None, to: None, slots: None }, moving }
        }),
        ("set-timeout h:7 100", Command::SetTimeout { node: node("h", 7), timeout_ms: 100 }),
    ];
    for (line, expected) in cases {
        assert_eq!(command(line), expected, "{line}");
    }
}

#[test]
fn wrong_command_lines_say_what_is_wrong() {
    let cases = [
        ("", "requires a subcommand"),
        ("import h:7", "--cluster-from <host:port>"),
        ("import h:7 --from s:1 --from-user u", "--cluster-from-user needs --cluster-from-pass"),
        ("restore h:7 folder --keep-existing --replace", "cannot be used with"),
        ("import h:7 --from s:1 --dry-run", "unexpected argument"),
        ("reshard h:7 --slots 0", "invalid value '0' for '--cluster-slots <count>': 0 is not in 1..=16384"),
        ("reshard h:7 --weight a=1", "unexpected argument '--weight'"),
        ("rebalance h:7 --weight a=x", "'x' is no number from 0 on"),
        ("rebalance h:7 --weight a", "a weight is <id>=<number>"),
        ("check h:7 --cluster-pipeline 3", "unexpected argument '--cluster-pipeline'"),
        ("chekc h:7", "'chekc'; tip: a similar subcommand exists: 'check'"),
        ("create", "<host:port>..."),
        ("create a:1 a:1 b:1", "a:1 is named twice"),
        ("create a:1 b:1", "at least 3 nodes, not 2"),
        ("create a:1 b:1 c:1 d:1 e:1 --replicas 1", "at least 6 nodes, not 5"),
        ("create a:1 b:1 c:1 --replicas", "a value is required for '--cluster-replicas <count>'"),
        ("create a:1 b:1 c:1 --replicas -1", "invalid value '-1' for '--cluster-replicas <count>'"),
        ("create a:1 b:1 c:1 --only-masters", "unexpected argument '--only-masters'"),
        ("check h:7 --wait-long", "unexpected argument '--wait-long'"),
        ("add-node n:1 e:2 --cluster-master-id ab", "add --cluster-replica"),
        ("add-node n:1", "<existing_host:port>"),
        ("call h:7", "<command>..."),
        ("call h:7 PING --cluster-only-masters --cluster-only-replicas", "cannot be used with"),
        ("set-timeout h:7 99", "99 is not in 100..="),
        ("info h:7 --user joe", "--user needs a password"),
    ];
    for (line, part) in cases {
        match read(line) {
            Err(Failure::Usage(said)) => assert!(said.contains(part) && !said.contains('\n'), "{line}: {said}"),
            other => panic!("{line}: {other:?}"),
        }
    }
}

#[test]
fn the_environment_gives_what_the_command_line_leaves_out() {
    let environment = Environment { password: Some(b"secret".to_vec()), yes: true };
    let with = |line: &str| parse(&words(line), environment.clone()).unwrap().settings;
    assert_eq!(with("info h:7").credentials.password.as_deref(), Some(b"secret".as_slice()));
    assert!(with("info h:7").yes);
    let named = with("-a other --user joe info h:7").credentials;
    assert_eq!(
        named,
        Credentials { user: Some(b"joe".to_vec()), password: Some(b"other".to_vec()), ..Credentials::default() }
    );
    assert_eq!(read("info h:7").unwrap().settings.wait, Duration::from_secs(60));
}

#[test]
fn options_for_tls_stand_anywhere_and_need_the_word_tls() {
    assert_eq!(read("info h:7").unwrap().tls, None);
    let given = read("--tls --cacert a call h:7 GET k --cert b --key c --sni d --cacertdir e --insecure").unwrap();
    let [cacert, cert, key, sni, cacertdir] = ["a", "b", "c", "d", "e"].map(String::from);
    assert_eq!(given.tls, Some(ConnectorOptions { cacert, cacertdir, cert, key, insecure: true, sni }));
    assert!(matches!(given.command, Command::Call { words, .. } if words.len() == 2));
    for line in ["info h:7 --cacert a", "info h:7 --insecure", "info h:7 --tls --cert b", "info h:7 --tls --key c"] {
        assert!(matches!(read(line), Err(Failure::Usage(_))), "{line}");
    }
}

#[test]
fn help_shows_every_subcommand_and_the_options_of_each() {
    let help = |line: &str| match command(line) {
        Command::Help(text) => text,
        other => panic!("{line}: {other:?}"),
    };
    for line in ["help", "--help", "-h", "--help --yes", "--yes --help", "-a x -h"] {
        let text = help(line);
        for subcommand in grammar::cluster().get_subcommands() {
            assert!(text.contains(&format!("\n  {} ", subcommand.get_name())), "{text}");
        }
    }
    for line in ["help create", "create --help", "create -h", "-h create", "create a:1 --help --replicas 1"] {
        let text = help(line);
        assert!(
            text.contains("Usage: slotcore cluster create") && text.contains("--cluster-replicas <count>"),
            "{text}"
        );
    }
}

#[test]
fn each_grammar_is_sound_and_an_option_takes_a_value_everywhere_or_nowhere() {
    for grammar in
        [grammar::cluster(), grammar::health(), grammar::announce(), grammar::check_aof(), grammar::check_rdb()]
    {
        grammar.debug_assert();
    }
    grammar::tools().debug_assert();
    let cluster = grammar::cluster();
    let options: Vec<&clap::Arg> = cluster.get_subcommands().flat_map(|one| one.get_arguments()).collect();
    for option in options.iter().filter(|option| option.get_long().is_some()) {
        let same = options.iter().filter(|other| other.get_long() == option.get_long());
        assert!(same.into_iter().all(|other| other.get_action().takes_values() == option.get_action().takes_values()));
    }
}
