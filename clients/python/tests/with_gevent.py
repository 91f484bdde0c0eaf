"""Forks under gevent, where the follower is a greenlet that the child inherits."""

from gevent import monkey

monkey.patch_all()

import os
import subprocess

import gevent
from support import NODES, eventually, issue, judge, revoke, start

mesh = start(NODES[0])
assert mesh.ready(60)
gevent.joinall([gevent.spawn(subprocess.run, ["true"]), gevent.spawn(os.write, 1, b"once\n")])

# The parent blocks without running its greenlets, so only the child's copy of the follower could read the revocation.
token = issue("gevent")
reader, writer = os.pipe()
if (child := os.fork()) == 0:
    try:
        revoke("gevent")
        eventually(lambda: judge(mesh, *token) == "revoked")
        os.write(writer, b"revoked in the child")
    finally:
        os._exit(0)
os.close(writer)
assert os.read(reader, 100)
os.waitpid(child, 0)
eventually(lambda: judge(mesh, *token) == "revoked")
