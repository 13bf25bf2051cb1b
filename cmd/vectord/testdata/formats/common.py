"""Runs the program `vectord` from the PATH against the server at VECTORD_URL."""

import json
import os
import subprocess
import tempfile
import unittest
import urllib.error
import urllib.request
import uuid

import numpy as np

VECTORS = np.random.default_rng(1).normal(size=(40, 6)).astype("float32")


def call(method, path, body=None):
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(os.environ["VECTORD_URL"] + path, data, {"Content-Type": "application/json"}, method=method)
    try:
        with urllib.request.urlopen(request) as response:
            return json.load(response)["result"]
    except urllib.error.HTTPError as error:
        raise AssertionError(f"{method} {path}: {error.code} {error.read().decode()}") from None


def points(collection):
    everything = {"limit": 100_000, "with_payload": True, "with_vector": True}
    return call("POST", f"/collections/{collection}/points/scroll", everything)["points"]


class Case(unittest.TestCase):
    """Each test has a directory of its own."""

    maxDiff = None

    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.addCleanup(os.chdir, os.getcwd())
        os.chdir(directory.name)

    def vectord(self, *args, code=0):
        done = subprocess.run(["vectord", *args], capture_output=True, text=True)
        self.assertEqual(done.returncode, code, f"{args}: {done.stdout}{done.stderr}")
        return done.stdout + done.stderr

    def load(self, *args):
        """Imports into a new collection, which keeps the lengths of vectors, and returns its points."""
        name = uuid.uuid4().hex
        self.output = self.vectord("import", *args, "--collection", name, "--create", "--distance", "dot")
        found = points(name)
        call("DELETE", f"/collections/{name}")
        return found

    def refused(self, text, *args):
        self.assertIn(text, self.vectord("import", *args, "--collection", uuid.uuid4().hex, "--create", code=1))

    def expect(self, want, *args, tolerance=0):
        """Imports, and compares the vectors in the order of the ids."""
        found = self.load(*args)
        got = np.array([p["vector"] for p in found], "float32")
        np.testing.assert_allclose(got, np.asarray(want, "float32"), rtol=0, atol=tolerance, err_msg=str(args))
        return found
