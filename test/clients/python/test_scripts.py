"""Compares full-text indexes with Qdrant's engine, on real Chinese, Japanese, Korean and Thai.

The texts are the translated messages of the programs on this machine. Short messages, such as the labels of buttons, are
the queries. With -s, pytest prints how many of the texts that contain a query each engine finds.
"""

import contextlib
import functools
import gettext
import pathlib
import random
import re
import unicodedata

import pytest

from differential.engines import Edge, Request, Vectord
from server import Server

pytestmark = pytest.mark.long

SEED = 1
TEXTS = 1500
QUERIES = 100
LOCALES = pathlib.Path("/usr/share/locale")
LETTERS = {"zh_CN": "[一-鿿]", "ja": "[ぁ-ゖァ-ヺー一-鿿]", "ko": "[가-힣]", "th": "[ก-ฺเ-๎]"}
FOLDED_PUNCTUATION = re.compile("[«»\\u2010-\\u205e\\uff01-\\uff5e]")
KINDS = ["text", "text_any", "phrase"]
OPTIONS = {
    "default": {},
    "lengths": {"min_token_len": 2, "max_token_len": 20},
    "case": {"lowercase": False},
    "folding": {"ascii_folding": True},
    "stemmer": {"stemmer": {"type": "snowball", "language": "english"}},
    "stopwords": {"stopwords": "japanese"},  # Qdrant's list for Chinese is another one
}


@pytest.fixture(scope="module")
def url():
    server = Server()
    yield server.url
    server.stop()


def messages(language):
    for path in sorted((LOCALES / language / "LC_MESSAGES").glob("*.mo")):
        with path.open("rb") as file, contextlib.suppress(UnicodeDecodeError, ValueError, IndexError):  # of old catalogs
            yield from gettext.GNUTranslations(file)._catalog.values()


@functools.cache
def sample(language):
    """Returns texts, and words that occur in them."""
    letter, chooser = LETTERS[language], random.Random(SEED)
    translated = sorted({message for message in messages(language) if re.search(letter, message)})
    texts = [message for message in translated if len(message) >= 20]
    if len(texts) < TEXTS:
        pytest.skip(f"{LOCALES / language} has too few messages; install the packages apt, dpkg and libgtk-3-common")
    texts = chooser.sample(texts, TEXTS)

    joined = "\n".join(texts)
    words = [message for message in translated if re.fullmatch(letter + "{2,10}", message) and message in joined]
    return texts, chooser.sample(words, min(QUERIES, len(words)))


@contextlib.contextmanager
def indexed(url, texts, schema):
    """Yields vectord and Qdrant's engine, both with the texts in an index."""
    config = {"vectors": {"v": {"size": 1, "distance": "Dot"}}}
    points = [{"id": i, "vector": {"v": [1]}, "payload": {"t": text}} for i, text in enumerate(texts)]
    with contextlib.closing(Vectord(url, config)) as ours, contextlib.closing(Edge(config)) as theirs:
        for engine in ours, theirs:
            engine.send(Request("PUT points", {"points": points}))
            engine.send(Request("PUT index", {"field_name": "t", "field_schema": {"type": "text", "phrase_matching": True} | schema}))
        yield ours, theirs


def find(engine, kind, query):
    body = {"filter": {"must": [{"key": "t", "match": {kind: query}}]}, "limit": TEXTS, "with_payload": False}
    return {point["id"] for point in engine.send(Request("POST points/scroll", body))["points"]}


@pytest.mark.parametrize("option", OPTIONS)
@pytest.mark.parametrize("tokenizer", ["word", "whitespace", "prefix"])
@pytest.mark.parametrize("language", LETTERS)
def test_same_as_qdrant(url, language, tokenizer, option):
    texts, words = sample(language)
    if (tokenizer, option) == ("whitespace", "folding"):  # the difference "Folding of punctuation"
        texts = [text for text in texts if not FOLDED_PUNCTUATION.search(text)]

    queries = words[:20] + [" ".join(text.split()[:2]) for text in texts[:20]]
    with indexed(url, texts, {"tokenizer": tokenizer} | OPTIONS[option]) as (ours, theirs):
        for kind in KINDS:
            for query in queries:
                assert find(ours, kind, query) == find(theirs, kind, query), f"{kind} {query!r}, seed {SEED}"


@pytest.mark.parametrize("option", OPTIONS)
@pytest.mark.parametrize("language", LETTERS)
def test_multilingual_finds_every_word(url, language, option):
    texts, words = sample(language)
    stopwords = stopwords_of(OPTIONS[option])

    wanted = found_by_qdrant = further = only_qdrant = 0
    with indexed(url, texts, {"tokenizer": "multilingual"} | OPTIONS[option]) as (ours, theirs):
        for word in sorted(set(words) - stopwords):
            containing = {i for i, text in enumerate(texts) if contains(text, word)}
            found = {kind: find(ours, kind, word) for kind in KINDS}
            assert found["phrase"] == containing, f"{word}, seed {SEED}"
            assert containing <= found["text"] <= found["text_any"], f"{word}, seed {SEED}"
            if len(word) < 4 or language in ("ko", "th"):  # longer ones may be several words
                assert found["text_any"] == containing, f"{word}, seed {SEED}"

            qdrant = find(theirs, "text", word)
            wanted += len(containing)
            found_by_qdrant += len(qdrant & containing)
            further += len(found["text"] - containing)
            only_qdrant += len(qdrant - found["text"])

    print(
        f"\n{language}, {option}: {len(words)} words are in {wanted} texts, of which Qdrant finds {found_by_qdrant}. "
        f"vectord finds all and {further} more. Only Qdrant finds {only_qdrant} others."
    )


def contains(text, word):
    """A Thai consonant with a further mark is another letter, so the word must not be followed by one."""
    text, word = unicodedata.normalize("NFKC", text), unicodedata.normalize("NFKC", word)
    return word in text and re.search(word + "(?![\u0e31\u0e34-\u0e3a\u0e47-\u0e4e])", text) is not None


def stopwords_of(options):
    if "stopwords" not in options:
        return set()
    lists = pathlib.Path(__file__).resolve().parents[3] / "internal" / "text" / "stopwords"
    return set((lists / f"{options['stopwords']}.txt").read_text().split())
