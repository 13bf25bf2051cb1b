"""Runs the real server for the tests, and holds what the tests of the Python clients share."""

import collections
import os
import pathlib
import re
import shutil
import subprocess
import tempfile
import threading
import time
import unittest
import urllib.error
import urllib.request
import zlib

import numpy

# SERVER_BINARY can name another binary than that of `make build`, for example one with the race
# detector.
BINARY = os.environ.get("SERVER_BINARY") or pathlib.Path(__file__).resolve().parents[3] / "bin" / "vectord"
ELECTION_TIMEOUT_SECONDS = 120
POLL_INTERVAL_SECONDS = 0.05
LOG_LINES_KEPT = 500
WORDS_SIZE = 128


class Server:
    """A server on a free port with its data in a new directory."""

    def __init__(self, *options, program=None, grpc=False):
        self.directory = tempfile.mkdtemp(prefix="vectord-clients-")
        arguments = ["--data-dir", os.path.join(self.directory, "data"), "--http", "127.0.0.1:0", "--tcp", ""]
        arguments += ["--grpc", "127.0.0.1:0" if grpc else ""]
        self._process = subprocess.Popen(
            [program or BINARY, "serve", *arguments, "--log-format", "json", *options],
            env={name: value for name, value in os.environ.items() if not name.startswith("VECTORD_")},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            text=True,
        )
        self._log = collections.deque(maxlen=LOG_LINES_KEPT)
        self.url = self.grpc_port = None
        for line in self._process.stderr:
            self._log.append(line)
            if found := re.search(r"listening.*(http://[\d.:]+)", line):
                self.url = found[1]
            if found := re.search(r"listening.*grpc://[\d.]+:(\d+)", line):
                self.grpc_port = int(found[1])
            if self.url and (self.grpc_port or not grpc):
                break
        self._reader = threading.Thread(target=self._log.extend, args=(self._process.stderr,))
        self._reader.start()
        if self.url is None:
            self.stop()
            raise AssertionError("the server ended without listening:\n" + "".join(self._log))
        if "--cluster-listen" in options:
            self._await_serving()

    def _await_serving(self):
        """A node of a cluster listens before it has a leader, and refuses requests until then."""
        deadline = time.monotonic() + ELECTION_TIMEOUT_SECONDS
        while True:
            try:
                return urllib.request.urlopen(f"{self.url}/servingz").close()
            except urllib.error.HTTPError as refusal:
                with refusal:
                    reason = refusal.read().decode()
            if time.monotonic() > deadline:
                self.stop()
                raise AssertionError(f"the node does not serve: {reason}")
            time.sleep(POLL_INTERVAL_SECONDS)

    def stop(self):
        """Fails unless the server ends cleanly. Removes the data."""
        self._process.terminate()
        status = self._process.wait()
        self._reader.join()
        self._process.stderr.close()
        shutil.rmtree(self.directory, ignore_errors=True)
        if status != 0:
            raise AssertionError(f"exit status after SIGTERM: {status}; the server said:\n" + "".join(self._log))


class ServerTest(unittest.TestCase):
    """Tests that share a server, self.server."""

    OPTIONS = ()
    PROGRAM = None  # instead of BINARY
    GRPC = False

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.server = Server(*cls.OPTIONS, program=cls.PROGRAM, grpc=cls.GRPC)
        cls.addClassCleanup(cls.server.stop)


def embed(text):
    """Returns the vector of a text: counts of the letter triples of its words, hashed. It needs no model."""
    vector = [0.0] * WORDS_SIZE
    for word in "".join(c if c.isalpha() else " " for c in text.lower()).split():
        marked = f"^{word}$"
        for i in range(len(marked) - 2):
            vector[zlib.crc32(marked[i : i + 3].encode()) % WORDS_SIZE] += 1
    return vector


def cosine(a, b):
    a, b = numpy.asarray(a, float), numpy.asarray(b, float)
    return float(a @ b / numpy.sqrt((a @ a) * (b @ b)))
