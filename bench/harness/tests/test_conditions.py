import contextlib
import socket
import struct
import sys
import tempfile
import unittest
from pathlib import Path

from launcher import free_port

from .. import tools, wire
from ..conditions import Proxy, SyncDelay

SYNCS = """\
import ctypes, mmap, os, sys
with open(sys.argv[1], "wb+") as file:
    file.truncate(1)
    os.fsync(file)
    os.fdatasync(file)
    mmap.mmap(file.fileno(), 1).flush()
    sys.exit(ctypes.CDLL(None).syncfs(-1) != -1)
"""


class SyncDelayTest(unittest.TestCase):
    def test_the_prefix_delays_every_kind_of_sync_while_a_delay_applies(self):
        with tempfile.TemporaryDirectory() as directory:
            delay = SyncDelay(Path(directory, "delay"))
            command = [*delay.prefix, sys.executable, "-c", SYNCS, Path(directory, "file")]
            tools.run(command, 60)
            self.assertEqual(delay.trapped_calls(), [])
            with delay.applied(1):
                tools.run(command, 60)
            self.assertEqual(delay.trapped_calls(), ["fsync", "fdatasync", "msync", "syncfs"])


class Link:
    """Both ends of a connection through the proxy."""

    def __init__(self, client, server):
        self.client, self.server = client, server

    def request(self, api, correlation_id, padding=0):
        frame = struct.pack(">ihhi", 8 + padding, api, 0, correlation_id) + bytes(padding)
        # The proxy sees the head in two pieces.
        for piece in (frame[:5], frame[5:]):
            self.client.sendall(piece)
            self.server.recv(len(piece), socket.MSG_WAITALL)

    def respond(self, correlation_id):
        self.server.sendall(struct.pack(">ii", 4, correlation_id))
        self.client.recv(8, socket.MSG_WAITALL)


class TrafficTest(unittest.TestCase):
    def setUp(self):
        self.listener = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        self.listener.settimeout(60)
        self.port = free_port()
        routes = {f"127.0.0.1:{self.port}": f"127.0.0.1:{self.listener.getsockname()[1]}"}
        self.proxy = self.enterContext(contextlib.closing(Proxy(routes)))
        self.proxy.take_traffic()

    def connect(self):
        client = self.enterContext(socket.create_connection(("127.0.0.1", self.port)))
        return Link(client, self.enterContext(self.listener.accept()[0]))

    def test_only_requests_after_a_response_add_a_round_trip(self):
        first, second = self.connect(), self.connect()
        first.request(wire.METADATA, 1, padding=100)
        first.request(wire.METADATA, 2)
        second.request(wire.METADATA, 1)
        for link, correlation_id in ((first, 1), (first, 2), (second, 1)):
            link.respond(correlation_id)
        second.request(wire.FETCH, 2)
        second.respond(2)
        traffic = self.proxy.take_traffic()
        self.assertEqual((traffic.requests, traffic.round_trips), ({"Metadata": 3, "Fetch": 1}, 2))

    def test_a_late_response_does_not_count_towards_the_next_report(self):
        link = self.connect()
        link.request(wire.METADATA, 1)
        self.assertTrue(self.proxy.take_traffic().connected_at)
        link.respond(1)
        traffic = self.proxy.take_traffic()
        self.assertEqual((traffic.connected_at, traffic.requests, traffic.round_trips), (0, {}, 0))
