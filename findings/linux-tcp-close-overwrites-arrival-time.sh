#!/usr/bin/env bash
# Linux 7.3: the end of a TCP connection overwrites the receive timestamp of its unread data.
#
# SO_TIMESTAMP tells a server how long a request has waited in the kernel. But if the client closes
# the connection meanwhile, its FIN is merged into the last unread packet, which takes the FIN's
# time. So exactly the requests whose clients have given up look new. vectord therefore also asks
# for the state of the connection (conns.Left). The script needs only Python.
#
# Observed, for a request that has waited 1 s:
#   open: 1 s
#   closed: 0 s
set -euo pipefail
python3 - <<'PYTHON'
import socket
import struct
import time

SO_TIMESTAMP = 29


def age(close):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        client = socket.create_connection(listener.getsockname())
        server, _ = listener.accept()
    server.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMP, 1)
    time.sleep(0.2)  # the kernel turns timestamps on in the background

    client.sendall(b"request")
    time.sleep(1)
    if close:
        client.close()
    time.sleep(0.05)

    _, [(_, _, stamp)], _, _ = server.recvmsg(100, 100)
    seconds, micros = struct.unpack("ll", stamp)
    return round(time.time() - seconds - micros / 1e6)


found = {"open": age(False), "closed": age(True)}
for name, seconds in found.items():
    print(f"{name}: {seconds} s")
assert found == {"open": 1, "closed": 0}, "Linux behaves differently now"
PYTHON
