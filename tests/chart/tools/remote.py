"""Runs the command of `kubectl exec`, which comes through a WebSocket (RFC 6455) with the protocol v5.channel.k8s.io.

The first byte of each message is its channel: 0 standard input, 1 output, 2 errors, 3 the result, 255 the end of a channel.
"""

import base64
import hashlib
import json
import os
import subprocess
import threading

PROTOCOL = "v5.channel.k8s.io"
LARGEST = 1024 * 1024


def encoded(data):
    return base64.b64encode(data).decode()


def read(stream):
    """Returns the kind and the content of the next message."""
    kind, length = stream.read(2)
    kind, length = kind & 15, length & 127
    if length > 125:
        length = int.from_bytes(stream.read(2 if length == 126 else 8), "big")
    assert length <= LARGEST
    mask = stream.read(4)
    return kind, bytes(byte ^ mask[index % 4] for index, byte in enumerate(stream.read(length)))


def variables(pod):
    """The variables of the pod's first container. Its address is this machine's."""
    fields = {"metadata.name": pod["metadata"]["name"], "status.podIP": "127.0.0.1"}
    known = {}
    for one in pod["spec"]["containers"][0].get("env", []):
        value = one["value"] if "value" in one else fields[one["valueFrom"]["fieldRef"]["fieldPath"]]
        for name, before in known.items():
            value = value.replace(f"$({name})", before)
        known[one["name"]] = value
    return known


def execute(handler, command, environment, processes):
    """Adds the command's process to `processes`, so that it can be ended with its pod."""
    accepted = hashlib.sha1(f"{handler.headers['Sec-WebSocket-Key']}258EAFA5-E914-47DA-95CA-C5AB0DC85B11".encode()).digest()
    handler.send_response(101)
    for name, value in [("Upgrade", "websocket"), ("Connection", "Upgrade"), ("Sec-WebSocket-Protocol", PROTOCOL)]:
        handler.send_header(name, value)
    handler.send_header("Sec-WebSocket-Accept", encoded(accepted))
    handler.end_headers()
    handler.close_connection = True
    lock = threading.Lock()

    def send(data, kind=2):
        length = len(data)
        head = bytes([128 | kind, length]) if length < 126 else bytes([128 | kind, 126]) + length.to_bytes(2, "big")
        with lock:
            handler.wfile.write(head + data)
            handler.wfile.flush()

    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    process = subprocess.Popen(command, env=os.environ | environment, **pipes)
    processes.append(process)

    def forward(channel, pipe):
        while data := pipe.read1(16_384):
            send(bytes([channel]) + data)

    def listen():
        while handler.rfile.peek(1):
            kind, data = read(handler.rfile)
            if kind == 8:
                return
            if data[:1] == b"\x00":
                process.stdin.write(data[1:])
                process.stdin.flush()
            elif data == b"\xff\x00":
                process.stdin.close()

    threading.Thread(target=listen, daemon=True).start()
    outputs = [threading.Thread(target=forward, args=one) for one in [(1, process.stdout), (2, process.stderr)]]
    for output in outputs:
        output.start()
    for output in outputs:
        output.join()
    code = process.wait()
    result = {"metadata": {}, "status": "Success"}
    if code:
        causes = [{"reason": "ExitCode", "message": str(code)}]
        result = {"metadata": {}, "status": "Failure", "reason": "NonZeroExitCode", "details": {"causes": causes}}
        result["message"] = f"command terminated with exit code {code}"
    send(b"\x03" + json.dumps(result).encode())
    send((1000).to_bytes(2, "big"), kind=8)
