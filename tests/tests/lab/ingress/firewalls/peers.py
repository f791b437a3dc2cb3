"""Both ends of the test's connections. A server answers TCP and UDP with the address of its client.

peers.py serve PORT
peers.py ask PORT,... FROM>TO...    prints a line for each port, pair and protocol: these three, and the answer or "-"
"""

import socket
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

KINDS = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}
# Less than the second after which TCP would send its first packet again.
TIMEOUT_S = 0.9


def plain(address):
    return address[0].removeprefix("::ffff:").encode()


def serve(port):
    streams = socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=True)
    datagrams = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
    datagrams.bind(("::", port))

    def answer_datagrams():
        while True:
            _, client = datagrams.recvfrom(65535)
            datagrams.sendto(plain(client), client)

    threading.Thread(target=answer_datagrams, daemon=True).start()
    while True:
        stream, client = streams.accept()
        with stream:
            stream.sendall(plain(client))


def ask(port, pair, protocol):
    source, target = pair.split(">")
    with socket.socket(socket.AF_INET6 if ":" in source else socket.AF_INET, KINDS[protocol]) as own:
        own.settimeout(TIMEOUT_S)
        own.bind((source, 0))
        try:
            own.connect((target, int(port)))
            if protocol == "udp":
                own.send(b"?")
            answer = own.recv(100).decode()
        except OSError:
            answer = "-"
    return f"{port} {pair} {protocol} {answer}"


if sys.argv[1] == "serve":
    serve(int(sys.argv[2]))
else:
    cases = [(port, pair, protocol) for port in sys.argv[2].split(",") for pair in sys.argv[3:] for protocol in KINDS]
    with ThreadPoolExecutor(len(cases)) as pool:
        print("\n".join(pool.map(lambda case: ask(*case), cases)))
