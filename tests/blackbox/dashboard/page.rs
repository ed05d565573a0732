//! The page in a browser.

use nix::sys::signal::Signal;

use super::browser::{Browser, ENTER, TAB};
use super::{Dashboard, LIMIT, MARKUP, form_cluster, id_of};
use crate::admin::cluster;
use crate::support::{Kind, Server, holds_within};

/// The selector of the link to the node `id` in a row with this role and status.
fn row(role: &str, status: &str, id: &str) -> String {
    format!(".node[data-role={role}][data-status={status}] a[href='#node/{id}']")
}

pub fn assert_fits_a_phone(browser: &Browser) {
    browser.set_width(360);
    browser.wait_for("innerWidth === 360 && document.documentElement.scrollWidth <= 360");
    browser.set_width(1400);
}

#[test]
fn the_page_shows_six_nodes_a_failover_and_a_reshard_and_makes_changes() {
    let mut servers = form_cluster(&[Kind::Slotcore; 6], "1");
    let ids: Vec<String> = servers.iter().map(id_of).collect();
    // With a longer time than the test takes, only the kill and the page cause failovers.
    let set_timeout = |ms| cluster(&["set-timeout", &servers[1].address(), ms]);
    set_timeout("60000");
    let dashboard = Dashboard::start(&servers[0], &["--allow-changes"]);
    let browser = Browser::start();
    browser.open(&format!("http://{}/", dashboard.address));
    browser.wait_for("all('.node[data-role=primary][data-status=up]').length === 3");
    browser
        .wait_for("all('.node[data-role=replica] .figures').filter((it) => it.textContent === 'in sync').length === 3");
    browser.wait_for_text("#served", "16,384 of 16,384");
    browser.wait_for_text("#health", "Healthy");
    browser.wait_for("all('.chart .line').some((line) => line.getAttribute('d').includes('L'))");
    assert_fits_a_phone(&browser);

    // The node that is killed is the one that the dashboard was pointed at.
    let follows_first = |server: &Server| server.connect().info("master_port") == Some(servers[0].port.to_string());
    let successor = servers.iter().position(follows_first).unwrap();
    set_timeout("2000");
    servers[0].signal(Signal::SIGKILL);
    browser.wait_for_text(&row("primary", "failed", &ids[0]), &servers[0].address());
    browser.wait_for_text(&row("primary", "up", &ids[successor]), &servers[successor].address());
    browser.wait_for_text("#findings", &format!("{} has no replica", servers[successor].address()));
    browser.wait_for_text("#findings", &format!("has taken over from {}", servers[0].address()));
    servers[0].wait_for_exit();
    servers[0].restart();
    let entry = servers[1].address();
    cluster(&["set-timeout", &entry, "60000"]);
    browser.wait_for_text(&row("replica", "up", &ids[0]), "");
    assert!(holds_within(LIMIT, || cluster(&["check", &entry]).code == 0));

    // A slot that moves key by key shows with its progress.
    let (mut source, mut target) = (servers[1].connect(), servers[2].connect());
    source.must("MSET {c}1 v {c}2 v {c}3 v {c}4 v");
    target.must(&format!("CLUSTER SETSLOT 7365 IMPORTING {}", ids[1]));
    source.must(&format!("CLUSTER SETSLOT 7365 MIGRATING {}", ids[2]));
    source.must(&format!("MIGRATE 127.0.0.1 {} {{c}}1 0 60000", servers[2].port));
    browser.wait_for_text("#moves", &format!("1 open slot (7365) from {entry} to {}", servers[2].address()));
    browser.wait_for_text("#moves", "1 of 4 keys");
    cluster(&["fix", &entry, "--yes"]).must(0, &[]);
    cluster(&["reshard", &entry, "--from", &ids[1], "--to", &ids[2], "--slots", "1499", "--yes"]).must(0, &[]);
    browser.wait_for_text(".shard-head", "6,961 slots");
    browser.wait_for_text(".shard-head", "3,962 slots");
    browser.wait_for("all('#moves').length === 0");

    browser.click("#rebalance");
    browser.wait_for_text("#plan", &servers[2].address());
    browser.click("#confirm");
    browser.wait_for_text("#change-title", "Rebalancing: done");
    browser.click("#change button");
    browser.open("about:blank");
    browser.open(&format!("http://{}/", dashboard.address));
    browser.wait_for("all('.shard-head').filter((it) => /5,46[12] slots/.test(it.textContent)).length === 3");
    assert_eq!(browser.evaluate("all('#change').length").number(), Some(0.0));

    browser
        .wait_for("all('.node[data-role=replica] .figures').filter((it) => it.textContent === 'in sync').length === 3");
    browser.click(&format!("{} ~ button", row("replica", "up", &ids[0])));
    browser.wait_for_text("#dialog[open]", &format!("Make {} the primary?", servers[0].address()));
    assert_eq!(servers[0].connect().info("role").unwrap(), "slave");
    browser.click("#confirm");
    browser.wait_for_text(&row("primary", "up", &ids[0]), "");

    browser.click(&format!("a[href='#node/{}']", ids[2]));
    browser.wait_for("all('#heat canvas').length === 1 && all('#cores li').length > 0");
    assert_eq!(browser.errors(), [""; 0]);
}

#[test]
fn the_printed_address_logs_in_and_loses_its_token() {
    let server = Server::slotcore(&["--requirepass", "word"]);
    let browser = Browser::start();
    for is_open_already in [false, true] {
        let dashboard = Dashboard::start(&server, &["-a", "word"]);
        if is_open_already {
            browser.open(&format!("http://{}/", dashboard.address));
            browser.wait_for("document.activeElement.name === 'password'");
        }
        browser.open(dashboard.greeting.split_whitespace().next_back().unwrap());
        browser.wait_for_text(".node-link", &server.address());
        assert_eq!(browser.evaluate("location.hash").text(), "");
    }
}

#[test]
fn a_user_logs_in_with_the_keyboard_and_markup_from_clients_stays_text() {
    let server = Server::slotcore(&["--slowlog-log-slower-than", "0", "--slowlog-max-len", "10000"]);
    let dashboard =
        Dashboard::spawn(Dashboard::command(&server.address(), &[]).env("DASHBOARD_PASSWORD", "open sesame"));
    let browser = Browser::start();
    browser.open(&format!("http://{}/", dashboard.address));
    browser.wait_for("document.activeElement.name === 'password'");
    browser.press(&format!("open{ENTER}"));
    browser.wait_for_text(".problem", "The password is wrong.");
    browser.press(&format!(" sesame{ENTER}"));
    browser.wait_for_text(".node-link", &server.address());
    let is_on_link = || browser.evaluate("document.activeElement.matches('.node-link')").text() == "true";
    let reaches_link = (0..30).any(|_| {
        browser.press(TAB);
        is_on_link()
    });
    assert!(reaches_link, "the Tab key does not reach the link to the node");

    // The focus survives updates.
    let mut client = server.connect();
    let (name, key, value) = (format!("name{MARKUP}"), format!("key{MARKUP}"), format!("value{MARKUP}"));
    client.cmd(&["CLIENT", "SETNAME", &name]);
    client.cmd(&["SET", &key, &value]);
    browser.wait_for_text(".title", "1 key");
    browser.press(ENTER);
    browser.wait_for_text("#clients", &name);
    client.must("CONFIG SET slowlog-log-slower-than -1");
    client.must("SLOWLOG RESET");
    client.must("CONFIG SET slowlog-log-slower-than 0");
    client.cmd(&["SET", &key, &value]);
    client.must("CONFIG SET slowlog-log-slower-than -1");
    browser.wait_for_text("#slow-log", &format!("SET {key} …{name}"));
    browser.click("#largest button");
    browser.wait_for_text("#largest", &key);
    let is_hot = holds_within(LIMIT, || {
        client.cmd(&["GET", &key]);
        browser.evaluate("all('#hottest td').length || all('#hottest button')[0].click()").number().is_some()
    });
    assert!(is_hot);
    browser.wait_for_text("#hottest", &key);
    assert_eq!(browser.evaluate("[all('main img').length, window.ran]").text(), "[0,null]");
    assert_fits_a_phone(&browser);

    drop(dashboard);
    browser.wait_for_text("#health", "Not connected");
    assert_eq!(browser.errors(), [""; 0]);
}

#[test]
fn a_user_browses_edits_and_runs_commands_and_markup_in_data_stays_text() {
    let server = Server::slotcore(&[]);
    let (mut client, key) = (server.connect(), format!("app:{MARKUP}"));
    client.cmd(&["HSET", &key, &format!("field{MARKUP}"), &format!("value{MARKUP}")]);
    client.pipeline(&["MSET app:user:1 a app:user:2 b secret:1 c", "ACL SETUSER app on >word ~app:* +@all"]);
    let dashboard = Dashboard::start(&server, &["--allow-data", "--allow-changes"]);
    let browser = Browser::start();
    browser.open(&format!("http://{}/#activity", dashboard.address));
    browser.click("#largest button");
    browser.click("#largest td a");
    browser.wait_for("document.activeElement.name === 'user'");
    browser.press(&format!("app{TAB}word{ENTER}"));
    browser.wait_for_text("#value td", &format!("value{MARKUP}"));
    browser.wait_for_text("#key-list", "may not read 1 more key");
    browser.wait_for_text("#key-list a[aria-current]", MARKUP);
    assert_fits_a_phone(&browser);

    browser.click("#value .edit");
    browser.wait_for("document.activeElement.name === 'value'");
    browser.press("new");
    browser.click("#confirm");
    browser.wait_for_text("#value td", "new");
    let edited = client.cmd(&["HGET", &key, &format!("field{MARKUP}")]).value.text();
    assert_eq!(edited.replace("new", ""), format!("value{MARKUP}"));
    browser.click(".folder[aria-expanded=false]");
    browser.click("a.key[href$='user%3A2']");
    browser.wait_for_text("#value .string", "b");
    browser.click("#delete");
    browser.click("#confirm");
    browser.wait_for_text("#key-list-title", "2 keys");

    browser.click("nav a[href='#memory']");
    browser.click("#sample button");
    browser.wait_for_text(".tiles", &key);
    assert_fits_a_phone(&browser);

    browser.click("nav a[href='#console']");
    browser.wait_for("document.activeElement.id === 'line'");
    browser.press("hgeta");
    browser.wait_for_text(".completions", "HGETALL");
    browser.press(TAB);
    browser.wait_for_text("#assistance", "HGETALL key");
    browser.press(&format!("\"{}\"{ENTER}", key.replace('"', "\\\"")));
    browser.wait_for_text("[data-kind=reply]", "field<img/src=x");
    browser.press(&format!("flushall{ENTER}"));
    browser.wait_for_text("[data-kind=confirm]", "can lose data");
    assert_eq!(client.line("DBSIZE").raw, b":3\r\n");
    assert_eq!(browser.evaluate("[all('main img').length, window.ran]").text(), "[0,null]");
    assert_fits_a_phone(&browser);

    client.pipeline(&[
        "CONFIG SET slowlog-log-slower-than 0",
        "SET app:user:1 slow",
        "CONFIG SET slowlog-log-slower-than -1",
    ]);
    browser.click("nav a[href='#activity']");
    browser.wait_for_text("#slow-log", "SET app:user:1 …");
    browser.click("#slow-values");
    browser.wait_for_text("#slow-log", "SET app:user:1 slow");

    browser.click("nav a[href='#keys']");
    browser.click("#new-key");
    browser.wait_for("document.activeElement.name === 'key'");
    browser.press(&format!(r#"app:user:3{TAB}{TAB}{{"id":12345678901234567890,"a":[ ],"b":"x, y"}}"#));
    browser.click("#confirm");
    let indented = r#"{\n  "id": 12345678901234567890,\n  "a": [],\n  "b": "x, y"\n}"#;
    browser.wait_for(&format!("all('#value .string')[0]?.textContent === '{indented}'"));

    let items = format!("[{}]", vec![format!(r#"{{"text":"{}"}}"#, "z".repeat(900)); 100].join(","));
    client.cmd(&["JSON.SET", "app:catalog", "$", &format!(r#"{{"items":{items}}}"#)]);
    browser.evaluate("location.hash = 'keys?pattern=app:user:*&key=app:catalog'");
    browser.wait_for_text("#value .kind", "JSON");
    browser.click("#value .step");
    browser.wait_for_text("#value .facts", "100 values");
    browser.click("#delete-all");
    browser.wait_for("all('#matches')[0]?.textContent === '2 keys'");
    assert_eq!(client.line("DBSIZE").raw, b":5\r\n");
    browser.click("#confirm");
    browser.wait_for_text("#key-list", "No key matches.");
    assert_eq!(client.line("DBSIZE").raw, b":3\r\n");
    assert_eq!(browser.errors(), [""; 0]);
}

#[test]
fn a_user_queries_an_index_and_markup_in_it_stays_text() {
    let server = Server::slotcore(&[]);
    let mut client = server.connect();
    client.must("FT.CREATE numbers PREFIX 1 n: SCHEMA n NUMERIC v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2");
    client.pipeline(&(0..25).map(|n| format!("HSET n:{n} n {n} v abcd")).collect::<Vec<_>>());
    client.cmd(&["FT.CREATE", MARKUP, "PREFIX", "1", MARKUP, "SCHEMA", MARKUP, "TAG"]);
    client.cmd(&["HSET", MARKUP, MARKUP, &format!("value{MARKUP}")]);
    let dashboard = Dashboard::start(&server, &["--allow-data"]);
    let browser = Browser::start();
    browser.open(&format!("http://{}/#search", dashboard.address));
    browser.click("#account button");
    browser.wait_for_text("#index-fields", MARKUP);
    browser.click("#query-panel .primary");
    browser.wait_for_text("#results td", &format!("value{MARKUP}"));
    browser.wait_for_text("#results th", &format!("@{MARKUP}"));
    assert_eq!(browser.evaluate("[all('main img').length, window.ran]").text(), "[0,null]");
    assert_fits_a_phone(&browser);

    browser.click("#indexes tr:last-child button");
    browser.wait_for("all('#query-panel select')[0].value === 'numbers' && all('#results').length === 0");
    browser.click("#query");
    browser.press(&format!("@n:[2 +inf]{ENTER}"));
    browser.wait_for_text("#results", "1–20 of 23 results. Not shown: v.");
    browser.click("#next");
    browser.wait_for_text("#results", "21–23 of 23 results.");
    browser.click("#query");
    browser.press(&format!(" @n:[{ENTER}"));
    browser.wait_for_text("#query-panel .problem", "Syntax error");
    assert_eq!(browser.errors(), [""; 0]);
}

#[test]
fn stalls_are_shown_an_unread_log_is_not_called_empty_and_enter_saves_a_score() {
    let server = Server::slotcore(&[]);
    let mut client = server.connect();
    client.pipeline(&["ZADD scores 1 member", "ACL SETUSER default -slowlog", "CLIENT PAUSE 200 WRITE", "DEL other"]);
    let dashboard = Dashboard::start(&server, &["--allow-data", "--allow-changes"]);
    let browser = Browser::start();
    browser.open(&format!("http://{}/#activity", dashboard.address));
    browser.wait_for_text("#stalls td", "client_pause");
    browser.wait_for_text("#slow-log", "NOPERM");
    assert_eq!(browser.evaluate("all('#slow-log')[0].textContent.includes('No command')").text(), "false");
    assert_fits_a_phone(&browser);

    browser.evaluate("location.hash = 'keys?key=scores'");
    browser.wait_for("document.activeElement.name === 'user'");
    browser.press(ENTER);
    browser.click("#value .edit");
    browser.wait_for("document.activeElement.name === 'value'");
    browser.evaluate("document.activeElement.select()");
    browser.press(&format!("25{ENTER}"));
    browser.wait_for_text("#value td", "25");
    assert_eq!(client.must("ZSCORE scores member").text(), "25");
}
