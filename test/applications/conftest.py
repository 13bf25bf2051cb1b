"""What the tests of docs/guides/applications.md share: a server, and the settings on that page."""

import os
import pathlib
import re
import shlex

import pytest
from server import Server

PAGE = pathlib.Path(__file__).resolve().parents[2] / "docs" / "guides" / "applications.md"
PRINTED_URL = "http://127.0.0.1:6333"

# Each question shares few words with its answer, so only the vectors of a real model find it.
ANSWERS = {
    "How much vacation do I get?": "Every employee has thirty days of paid leave in a year.",
    "Where can I leave my car?": "The garage below the office has forty parking spaces.",
    "What is there to eat at noon?": "The canteen serves soup and salad for lunch.",
}


class Page:
    """The page, with the address of the test's server in it."""

    def __init__(self, url):
        self.url = url
        self._text = PAGE.read_text().replace(PRINTED_URL, url)

    def block(self, heading):
        """Returns the first block of code below a heading."""
        section = self._text.split(f"# {heading}\n")[1]
        return re.search(r"^```.*?\n(.*?)^```$", section, re.MULTILINE | re.DOTALL)[1]

    def variables(self, heading):
        """Returns the environment variables that a block sets."""
        return dict(word.split("=", 1) for word in shlex.split(self.block(heading)) if "=" in word)

    def run(self, heading):
        """Runs a block of Python, and returns its variables."""
        names = {}
        exec(self.block(heading), names)
        return names


@pytest.fixture(scope="module")
def page():
    if os.environ.get("TEST_WITHOUT_MODEL"):
        pytest.skip("the embedding model is missing; run make model")
    server = Server()
    yield Page(server.url)
    server.stop()
