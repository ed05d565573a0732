"""A certificate authority for one run, made with `openssl` 3. Used by tools/bench and tests/clients/secured.py.

Its certificates are for 127.0.0.1, as server and as client. The keys stay in the folder that the caller gives and removes.
"""

import collections
import pathlib
import ssl
import subprocess

RSA, ECDSA = "RSA 2048", "ECDSA P-256"
NEW_KEY = {RSA: ["rsa:2048"], ECDSA: ["ec", "-pkeyopt", "ec_paramgen_curve:P-256"]}
# No extension comes from the machine's own openssl.cnf.
CONFIG = """\
[req]
distinguished_name = name
[name]
[authority]
basicConstraints = critical, CA:TRUE
keyUsage = critical, keyCertSign
subjectKeyIdentifier = hash
[leaf]
basicConstraints = critical, CA:FALSE
keyUsage = critical, digitalSignature
extendedKeyUsage = serverAuth, clientAuth
subjectAltName = IP:127.0.0.1, DNS:localhost
authorityKeyIdentifier = keyid
"""


class Identity(collections.namedtuple("Identity", "ca cert key")):
    """The paths of the authority's certificate, of a certificate that it has signed, and of its key."""

    def directives(self):
        """For a server that demands a certificate of each client."""
        return {"tls-ca-cert-file": self.ca, "tls-cert-file": self.cert, "tls-key-file": self.key, "tls-auth-clients": "yes"}

    def flags(self):
        """For redis-cli and redis-benchmark."""
        return ["--tls", "--cacert", self.ca, "--cert", self.cert, "--key", self.key]

    def context(self):
        """For a client in Python."""
        context = ssl.create_default_context(cafile=self.ca)
        context.load_cert_chain(self.cert, self.key)
        return context


class Authority:
    def __init__(self, folder):
        self.folder = pathlib.Path(folder)
        self.folder.mkdir(exist_ok=True)
        (self.folder / "openssl.cnf").write_text(CONFIG)
        self.cert, self.key = self.make("authority", ECDSA, "-extensions", "authority")

    def issue(self, name, kind=ECDSA):
        return Identity(self.cert, *self.make(name, kind, "-extensions", "leaf", "-CA", self.cert, "-CAkey", self.key))

    def make(self, name, kind, *more):
        cert, key = (str(self.folder / f"{name}.{end}") for end in ("crt", "key"))
        command = ["openssl", "req", "-x509", "-config", str(self.folder / "openssl.cnf"), "-subj", f"/CN={name}", "-days", "2"]
        command += ["-nodes", "-newkey", *NEW_KEY[kind], "-keyout", key, "-out", cert, *more]
        done = subprocess.run(command, capture_output=True, text=True, stdin=subprocess.DEVNULL)
        if done.returncode != 0:
            raise OSError(f"openssl does not make the certificate {name}: {done.stderr}")
        return cert, key
