"""Tests TLS, and forks and exits while a connection is being made."""

import ipaddress
import os
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from datetime import datetime, timedelta, timezone
from pathlib import Path
from unittest import mock

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from scripted_node import DROP, NodeTestCase, ScriptedNode, outcome, outcome_on_a_loop
from support import NODES, eventually

from authmesh import Refused


class TlsTestCase(NodeTestCase):
    def setUp(self):
        key, name = ec.generate_private_key(ec.SECP256R1()), x509.Name.from_rfc4514_string("CN=node")
        now, address = datetime.now(timezone.utc), x509.IPAddress(ipaddress.ip_address("127.0.0.1"))
        builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now - timedelta(1), now + timedelta(1))
        certificate = builder.add_extension(x509.SubjectAlternativeName([address]), False).sign(key, hashes.SHA256())
        pem, server = serialization.Encoding.PEM, ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "node.pem").write_bytes(private + certificate.public_bytes(pem))
            server.load_cert_chain(Path(folder, "node.pem"))
        self.node, self.trusting = ScriptedNode(tls=server), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.certificate = certificate.public_bytes(pem).decode()
        self.trusting.load_verify_locations(cadata=self.certificate)
        self.patch("_calls.nodes._CONNECT_TIMEOUT", 60)


class TlsTest(TlsTestCase):
    def test_a_private_ca_is_trusted(self):
        mesh = self.follow(self.node.url, ssl_context=self.trusting)
        self.assertEqual((outcome(mesh, "alice"), mesh.sign_out(subject="bob").state), ("accepted", "committed"))

    def test_another_ca_or_name_or_protocol_is_rejected(self):
        for url, context in [
            (self.node.url, ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)),
            (self.node.url, None),
            (self.node.url.replace("127.0.0.1", "localhost"), self.trusting),
            (NODES[0].replace("http:", "https:"), self.trusting),
        ]:
            with self.follow(url, is_loading=False, ssl_context=context) as mesh:
                self.assertRaisesRegex(Refused, "TLS failed", mesh.verify, "alice")

    def test_messages_span_records_and_a_closed_connection_is_noticed(self):
        node, mesh = self.node, self.follow(self.node.url, ssl_context=self.trusting)
        node.respond = lambda request: node.accept(request, padding="x" * (1 << 20))
        self.assertEqual(mesh.verify("alice" * 4000)["sub"], "alice" * 4000)
        with mock.patch("authmesh._threads.ThreadPool.submit", side_effect=AssertionError):
            self.assertEqual(outcome_on_a_loop(mesh, "dave"), "accepted")
        node.cut_connections()
        self.assertEqual((outcome(mesh, "bob"), len(node.connections)), ("accepted", 2))
        node.respond = lambda _: DROP
        self.assertEqual(outcome(mesh, "carol"), "unavailable")

    def test_a_handshake_without_a_response_times_out(self):
        self.patch("_calls.nodes._CONNECT_TIMEOUT", 0.05)
        with socket.create_server(("127.0.0.1", 0)) as silent:
            url = f"https://127.0.0.1:{silent.getsockname()[1]}"
            mesh = self.follow(url, is_loading=False, ssl_context=self.trusting)
            self.assertRaisesRegex(Refused, "no response in time", mesh.verify, "alice")


def holds_in_a_child(condition):
    if (child := os.fork()) == 0:
        os._exit(not condition())
    return os.waitpid(child, 0)[1] == 0


class ForkTest(TlsTestCase):
    def test_a_child_inherits_no_lock_of_a_library(self):
        self.patch("_forks._MAX_FORK_DELAY", 60)
        calls = [(ssl.SSLObject, name) for name in ("do_handshake", "write", "read")]
        for owner, name in [(socket, "getaddrinfo"), (ssl.SSLContext, "wrap_bio"), *calls]:
            lock, has_begun, real = threading.Lock(), threading.Event(), getattr(owner, name)

            def slow(*arguments, lock=lock, has_begun=has_begun, real=real, **options):
                with lock:
                    if not has_begun.is_set():
                        has_begun.set()
                        time.sleep(0.1)
                    return real(*arguments, **options)

            with (
                self.subTest(name),
                mock.patch.object(owner, name, slow),
                self.follow(self.node.url, is_loading=False, ssl_context=self.trusting) as mesh,
            ):
                self.assertTrue(has_begun.wait(60))
                self.assertTrue(holds_in_a_child(lambda lock=lock: not lock.locked()))
                self.assertTrue(mesh.ready(60))

    def test_a_fork_does_not_wait_for_a_silent_node(self):
        self.patch("_forks._MAX_FORK_DELAY", 3600)
        self.patch("_stream.connection._SILENCE_TIMEOUT", 3600)
        with socket.create_server(("127.0.0.1", 0)) as silent:
            self.follow(f"https://127.0.0.1:{silent.getsockname()[1]}", is_loading=False, ssl_context=self.trusting)
            with silent.accept()[0] as connection:
                self.assertTrue(connection.recv(1))
                self.assertTrue(holds_in_a_child(lambda: True))

    def test_a_fork_gives_up_on_a_silent_name_server_and_the_child_connects(self):
        self.patch("_forks._MAX_FORK_DELAY", 0.05)
        release = threading.Event()
        self.addCleanup(release.set)
        with mock.patch.object(socket, "getaddrinfo", side_effect=lambda *_, **__: release.wait()) as lookup:
            mesh = self.follow(self.node.url, is_loading=False, ssl_context=self.trusting)
            eventually(lambda: lookup.called)
        self.assertTrue(holds_in_a_child(lambda: outcome(mesh, "alice") == "accepted"))


EXIT_DURING_A_CALL = """
import atexit, socket, ssl, sys, threading, time

url, certificate, owner, name = sys.argv[1:]
has_begun, is_exiting = threading.Event(), threading.Event()
real = getattr(getattr(ssl, owner), name)

def slow(*arguments, **options):
    if threading.current_thread().name == "authmesh" and not has_begun.is_set():
        has_begun.set()
        is_exiting.wait()
        time.sleep(0.1)
        print("finished")
    return real(*arguments, **options)

# These handlers run after those of the package, in reverse order.
atexit.register(is_exiting.set)
atexit.register(lambda: print(mesh.sign_out(subject="bob").state))
import authmesh._exit

authmesh._exit._MAX_EXIT_DELAY = authmesh._calls.nodes._CONNECT_TIMEOUT = 60
mesh = authmesh.follow(url, client="dev", secret="any", ssl_context=ssl.create_default_context(cadata=certificate))
mesh.ready(60)
# Some versions of Python start no thread during the exit.
mesh.sign_out(subject="alice")

setattr(getattr(ssl, owner), name, slow)
silent = socket.create_server(("127.0.0.1", 0))
authmesh.follow(f"https://127.0.0.1:{silent.getsockname()[1]}", client="dev", secret="any")
has_begun.wait()
"""


class ExitTest(TlsTestCase):
    def test_the_exit_waits_for_openssl_after_the_last_handler_has_signed_out(self):
        for call in [("SSLContext", "wrap_bio"), ("SSLObject", "do_handshake")]:
            command = [sys.executable, "-c", EXIT_DURING_A_CALL, self.node.url, self.certificate, *call]
            result = subprocess.run(command, capture_output=True, text=True, timeout=120)
            self.assertEqual((result.returncode, result.stdout), (0, "committed\nfinished\n"), result.stderr)

    def test_the_exit_gives_up_on_a_call_that_never_ends(self):
        script = "from authmesh import _exit; _exit._MAX_EXIT_DELAY = 0.05; call = _exit.delay_exit(); call.__enter__()"
        self.assertEqual(subprocess.run([sys.executable, "-c", script], timeout=60).returncode, 0)

    def test_calls_resume_if_the_exit_handlers_are_only_cleared(self):
        script = "import atexit; from authmesh import _exit; atexit._clear(); _exit.delay_exit().__enter__()"
        self.assertEqual(subprocess.run([sys.executable, "-c", script], timeout=60).returncode, 0)
