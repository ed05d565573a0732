//! What the key browser shows of sketches, vector sets, time series and streams.

use super::browser::Browser;
use super::data::start;
use super::page::assert_fits_a_phone;
use super::{Dashboard, MARKUP};
use crate::support::Server;

#[test]
fn top_items_and_vectors_come_in_pages_and_groups_share_the_pending_entries() {
    let server = Server::slotcore(&[]);
    let mut client = server.connect();
    client.must("TOPK.RESERVE top 500 9000 7 0.9");
    let lines = [r#"VADD vectors VALUES 2 1 # "\xff#""#, "TOPK.INCRBY top item# #", "XADD stream #-0 f v"];
    client.pipeline(&Vec::from_iter((100..350).flat_map(|at| lines.map(|line| line.replace('#', &at.to_string())))));
    for group in ["a", "b"] {
        client.must(&format!("XGROUP CREATE stream {group} 0"));
        client.must(&format!("XREADGROUP GROUP {group} worker COUNT 200 STREAMS stream >"));
    }
    let dashboard = start(&server, &[], 1);
    let user = dashboard.log_in("", "");
    let names = |key| Vec::from_iter(user.rows(key).0.iter().map(|row| row.at("name.text").text()));
    assert_eq!(names("top"), Vec::from_iter((100..350).rev().map(|at| format!("item{at}"))));
    assert_eq!(names("vectors"), Vec::from_iter((100..350).map(|at| format!(r"\xff{at}"))));
    for key in ["top", "vectors"] {
        assert_eq!((user.page(key, "").json().at("length").number(), user.rows(key).1), (Some(250.0), 3));
    }
    let pending = user.page("stream", "").json().at("details.1");
    assert_eq!(
        ["total", "rows.49.0.value.text", "rows.50.0.value.text"].map(|at| pending.at(at).text()),
        ["400", "a", "b"]
    );
}

#[test]
fn the_page_shows_each_type_with_plain_numbers_and_markup_stays_text() {
    let server = Server::slotcore(&[]);
    let mut client = server.connect();
    for line in [
        "TOPK.RESERVE top 10 2000 7 0.9",
        "TOPK.INCRBY top # 12345 1E3 2",
        "TS.CREATE series RETENTION 129600000 LABELS # 1E3",
        "TS.MADD series 1 0.05 series 2 0.0000001 series 3 1234567.125",
        "TS.CREATE #",
        "TS.CREATERULE series # AGGREGATION avg 3600000",
        r#"VADD vectors VALUES 2 0.6 0.8 # NOQUANT SETATTR {"a":"<img/src=x>"}"#,
        "XADD stream 1-1 f v",
        "XADD stream 2-1 f v",
        "XADD stream 3-1 f v",
        "XGROUP CREATE stream # 0",
        "XREADGROUP GROUP # # COUNT 1 STREAMS stream >",
        "BF.RESERVE filter 0.01 100000",
        "ZADD scores 0.00001 1E3 inf top",
    ] {
        let words = Vec::from_iter(line.split(' ').map(|word| word.replace('#', MARKUP)));
        assert!(!client.cmd(&words).value.is_error(), "{line}");
    }
    let dashboard = Dashboard::start(&server, &["--allow-data"]);
    let browser = Browser::start();
    browser.open(&format!("http://{}/#keys", dashboard.address));
    browser.click("#account button");
    let rows =
        "all('#value tr, #value .facts > div').map((row) => [...row.children].map((it) => it.textContent).join('|'))";
    for (key, expected) in [
        ("top", &["Length|2 items", "#|12,345", "1E3|2", "width|2,000", "decay|0.9"][..]),
        ("vectors", &["Length|1 element", "#|0.6, 0.8|{\n  \"a\": \"<img/src=x>\"\n}"]),
        ("stream", &["#|1-1|1|2|1", "Group|Id|Consumer|Idle|Deliveries"]),
        ("filter", &["Capacity|100,000"]),
        ("scores", &["1E3|0.00001", "top|inf"]),
        ("series", &["1|0.05", "2|0.0000001", "3|1234567.125", "Retention|1 d 12 h", "#|1E3", "#|AVG|1 h|0"]),
    ] {
        browser.evaluate(&format!("location.hash = 'keys?key={key}'"));
        for row in expected {
            browser.wait_for(&format!("{rows}.includes({})", super::http::quoted(&row.replace('#', MARKUP))));
        }
        assert_eq!(browser.evaluate("[all('main img').length, window.ran]").text(), "[0,null]");
        assert_fits_a_phone(&browser);
    }
    browser.click("#value .details a");
    browser.wait_for(&format!("{rows}.includes('Source|series')"));
    assert_eq!(browser.errors(), [""; 0]);
}
