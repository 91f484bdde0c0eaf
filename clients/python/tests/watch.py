"""Does what watch.mjs does, with the other package."""

import base64
import json
import ssl
import sys
import time

from authmesh import Refused, follow

url, secret, token, *ca = sys.argv[1:]
claims = json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))
tls = {"ssl_context": ssl.create_default_context(cafile=ca[0])} if ca else {}
mesh = follow(url, "orders-api", secret, when_blind="deny", **tls)
last, accepted = "", 0
while True:
    now = time.time_ns() // 1_000_000
    try:
        mesh.check(token, claims)
        answer, accepted = "accepted", now
    except Refused as error:
        answer = error.reason
    if answer != last:
        print(answer, accepted, flush=True)
    last = answer
    time.sleep(0.005)
