"""No request field of qdrant-client is ignored silently, and the page about the fields is current."""

import os
import pathlib
import tempfile
import unittest

import pytest
from fields import page, scenes
from fields.walk import Walk
from server import Server

PAGE = pathlib.Path(__file__).resolve().parents[3] / "docs" / "reference" / "qdrant-fields.md"


class Fields(unittest.TestCase):
    maxDiff = None

    def start(self, *options):
        server = Server(*options, grpc=True)
        self.addCleanup(server.stop)
        return server

    @pytest.mark.long
    def test_every_field_has_a_verdict(self):
        secret = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()), "secret")
        secret.write_text("only this test knows the secret of its cluster")
        walk = Walk(
            server=self.start("--snapshot-urls", scenes.Download.source().url),
            cluster=self.start("--cluster-listen", "127.0.0.1:0", "--cluster-secret-file", str(secret)),
        )
        self.addCleanup(walk.close)
        walk.run()
        if walk.problems:
            self.fail("\n".join(walk.problems))
        written = page.render(walk)
        if os.environ.get("UPDATE_DOCS"):
            PAGE.write_text(written)
        self.assertEqual(PAGE.read_text(), written, "run make qdrant-fields")
