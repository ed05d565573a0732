"""What the users of conf/users.acl are refused, and what the exporter is not. Part of secured.py."""

import socket
import ssl

from secured_nodes import HOST, PATIENCE_S, Refused, certificates, encode, exchange

# One scrape of the Prometheus redis_exporter that runs with `--config-command=-`. Without that flag it also sends CONFIG GET *.
# The exporter may not: the reply has `masterauth`, the password of a user who reads and writes all keys.
SCRAPE = [
    "CLIENT SETNAME redis_exporter",
    "PING",
    "INFO ALL",
    "CLUSTER INFO",
    "LATENCY LATEST",
    "LATENCY HISTOGRAM",
    "SLOWLOG LEN",
    "SLOWLOG GET 1",
]

# Commands that nobody may run. `|` stands between a command and its subcommand.
NO_JOB = ["flushall", "keys *", "monitor", "acl|setuser default on nopass", "function|flush"]
READ, WRITE, SCRIPT = "get app:a", "set app:a b", "eval return 0"
COPY, DEMOTE, SECRET = "psync ? -1", "replicaof no one", "config|get masterauth"
# Only for the administrator.
ADMINISTER = [
    "config|set maxmemory 1",
    "cluster|failover",
    "cluster|delslots 0",
    "acl|log reset",
    "scan 0",
    "script|flush",
]
NOT_ITS_JOB = {
    "application": [COPY, DEMOTE, SECRET, *ADMINISTER, "client|kill id 0", "slowlog|get", "cluster|getkeysinslot 0 1"],
    "replica": [READ, SCRIPT, DEMOTE, SECRET, *ADMINISTER, "publish app:a b"],
    "sentinel": [READ, WRITE, SCRIPT, COPY, SECRET, *ADMINISTER],
    "exporter": [READ, WRITE, SCRIPT, COPY, DEMOTE, SECRET, *ADMINISTER, "slowlog|reset"],
    "administrator": [READ, WRITE, SCRIPT, COPY, "subscribe app:a"],
    "backup": [READ, WRITE, SCRIPT, DEMOTE, SECRET, *ADMINISTER],
}
# Commands that the user may run, but not with this key or channel: (user, request, reason, object).
NOT_ITS_OWN = [
    ("application", ["GET", "other:a"], "key", "other:a"),
    ("application", ["SET", "other:b", "c"], "key", "other:b"),
    ("application", ["PUBLISH", "__sentinel__:hello", "a"], "channel", "__sentinel__:hello"),
    ("application", ["EVAL", "return redis.call('PUBLISH', 'other:c', 'a')", 0], "channel", "other:c"),
    ("sentinel", ["SUBSCRIBE", "app:a"], "channel", "app:a"),
]


def scrape(node):
    replies = node.ask_all("exporter", [line.split() for line in SCRAPE])
    assert "used_memory:" in replies[SCRAPE.index("INFO ALL")]
    assert "cluster_state:" in replies[SCRAPE.index("CLUSTER INFO")]


def application_has_json_and_filters(node):
    """The node may not have the slot. It checks the rights before it redirects."""
    for line in ("JSON.SET app:j $ 1", "JSON.GET app:j", "BF.ADD app:b x", "CF.ADD app:c x", "CMS.INITBYDIM app:m 9 2"):
        try:
            node.ask(*line.split(), user="application")
        except Refused as error:
            assert str(error).startswith("MOVED"), f"{line}: {error}"


def refusal(port, context, *requests):
    try:
        replies = exchange(port, context, requests)
    except Refused as error:
        return str(error)
    raise AssertionError(f"{requests[-1]} is not refused: {replies[-1]!r}")


def provoke(node):
    """Tries what must be refused. Returns what ACL LOG must have then."""
    site, cases = node.site, list(NOT_ITS_OWN)
    for user, lines in NOT_ITS_JOB.items():
        cases += [(user, line.replace("|", " ").split(), "command", line.split()[0]) for line in NO_JOB + lines]
    for user, request, _, _ in cases:
        text = refusal(node.port, site.context, ["AUTH", user, site.passwords[user]], request)
        # A script words the refusal in its own way; ACL LOG shows the reason.
        assert text.startswith("NOPERM") or request[0] == "EVAL", f"{user}, {request}: {text}"
    for user in ("default", "administrator"):
        text = refusal(node.port, site.context, ["AUTH", user, site.passwords["application"]])
        assert text.startswith("WRONGPASS"), text
        cases.append((user, None, "auth", "auth"))
    return {(user, reason, what) for user, _, reason, what in cases}


def strangers_get_no_reply(node):
    """Without a certificate, with one of another authority, and without TLS."""
    site = node.site
    foreign = certificates.Authority(site.folder / "foreign").issue("client")._replace(ca=site.client.ca)
    for context in (ssl.create_default_context(cafile=site.client.ca), foreign.context()):
        try:
            exchange(node.port, context, [["AUTH", "application", site.passwords["application"]]])
        except (ssl.SSLError, ConnectionError):
            continue
        raise AssertionError("a client without a valid certificate is served")
    with socket.create_connection((HOST, node.port), PATIENCE_S) as plain:
        plain.sendall(encode(["PING"]))
        try:
            assert plain.recv(1) not in (b"+", b"-"), "a client without TLS gets a reply"
        except ConnectionError:
            pass
