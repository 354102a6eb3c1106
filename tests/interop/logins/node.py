"""The node of the login and MQTT suites, and certificates for it and its clients."""

import datetime
import ipaddress
import json
import subprocess
import time
import urllib.error
import urllib.request

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

PATIENCE_S = 60


class Authority:
    """Signs certificates. `file` has its own."""

    def __init__(self, folder, name):
        self.folder, self.name, self.key = folder, name, ec.generate_private_key(ec.SECP256R1())
        # Only keyCertSign and cRLSign.
        usage = x509.KeyUsage(False, False, False, False, False, True, True, False, False)
        self.file = self.write(name, self.key, 1, [x509.BasicConstraints(True, None), usage])["cert"]

    def sign(self, name, days_left=1):
        """Returns the paths `cert` and `key` of a certificate for this name and for 127.0.0.1."""
        address = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("127.0.0.1"))])
        return self.write(name, ec.generate_private_key(ec.SECP256R1()), days_left, [address])

    def write(self, name, key, days_left, extensions):
        now, serial = datetime.datetime.now(datetime.timezone.utc), x509.random_serial_number()
        builder = x509.CertificateBuilder(
            issuer_name=x509.Name.from_rfc4514_string(f"CN={self.name}"),
            subject_name=x509.Name.from_rfc4514_string(f"CN={name}"),
            public_key=key.public_key(),
            serial_number=serial,
            not_valid_before=now - datetime.timedelta(days=7),
            not_valid_after=now + datetime.timedelta(days=days_left),
        )
        own = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
        signer = x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key())
        for extension in [own, signer, *extensions]:
            builder = builder.add_extension(extension, isinstance(extension, x509.BasicConstraints))
        cert_file, key_file = self.folder / f"{serial}.pem", self.folder / f"{serial}.key"
        cert_file.write_bytes(builder.sign(self.key, SHA256()).public_bytes(Encoding.PEM))
        key_file.touch(0o600)
        key_file.write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
        return {"cert": str(cert_file), "key": str(key_file)}


class Node:
    """Both planes as separate processes, with one listener without TLS and one with it."""

    def __init__(self, binary, folder, authority, listener_keys="", tables=""):
        self.folder, own, config = folder, authority.sign("node"), folder / "config.toml"
        config.write_text(
            f"""
            data_dir = "{folder}/data"
            [[listener]]
            transport = "auto"
            {listener_keys}
            address = "127.0.0.1:0"
            [[listener]]
            transport = "auto"
            {listener_keys}
            address = "127.0.0.1:0"
            tls_certificate = "{own['cert']}"
            tls_key = "{own['key']}"
            tls_clients = "requested"
            tls_authorities = "{authority.file}"
            [admin]
            address = "127.0.0.1:0"
            # Most logins of the suite are meant to fail.
            [logins]
            address_failures_max = 100000
            user_failures_max = 100000
            {tables}
            """
        )
        with open(folder / "log", "ab") as log:
            self.planes = {
                plane: subprocess.Popen([binary, plane, "--config", config], stdout=log, stderr=log)
                for plane in ("control", "data")
            }

    def await_urls(self):
        """Waits until the node is ready. Returns its URLs by scheme."""
        until = time.monotonic() + PATIENCE_S
        while not self.is_ready():
            if time.monotonic() > until or any(plane.poll() is not None for plane in self.planes.values()):
                raise SystemExit(f"the node is not ready:\n{(self.folder / 'log').read_text()}")
            time.sleep(0.05)
        listeners = json.loads(self.request("/status"))["data_plane"]["listeners"]
        plain, tls = (listener["address"] for listener in listeners)
        return dict(ws=f"ws://{plain}/ws", rs=f"rs://{plain}", wss=f"wss://{tls}/ws", rss=f"rss://{tls}")

    def is_ready(self):
        try:
            return bool(self.request("/ready"))
        except OSError:
            return False

    def request(self, path, body=None):
        files = ("admin.address", "operator.token")
        address, token = ((self.folder / "data" / file).read_text().strip() for file in files)
        request = urllib.request.Request(f"http://{address}{path}", body)
        request.add_header("Authorization", f"Bearer {token}")
        with urllib.request.urlopen(request, timeout=PATIENCE_S) as answer:
            return answer.read()

    def call(self, procedure, *args, **kwargs):
        body = json.dumps({"procedure": f"signalbox.{procedure}", "args": args, "kwargs": kwargs})
        try:
            return json.loads(self.request("/call", body.encode()))
        except urllib.error.HTTPError as error:
            raise SystemExit(f"{procedure}: {error.read().decode()}") from None

    def kill(self, *planes):
        for plane in planes:
            self.planes[plane].kill()
            self.planes[plane].wait()
