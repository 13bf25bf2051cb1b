"""A folder of documents, and a plain search by words. A real agent might search the web instead."""

import math
import re
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

SUFFIXES = (".md", ".txt")
# The constants of BM25 (Robertson and Zaragoza, 2009).
K1, B = 1.2, 0.75
COMMON = frozenset(
    "a an and are as at be by can do does for from how i if in is it my of on or that the to what when "
    "where which who why with you".split()
)


class Documents:
    """The documents below a folder. `texts` has them by their paths in the folder."""

    def __init__(self, folder: Path) -> None:
        files = sorted(file for file in folder.rglob("*") if file.suffix in SUFFIXES and file.is_file())
        if not files:
            raise FileNotFoundError(f"{folder} has no files that end in {' or '.join(SUFFIXES)}")
        self.texts = {file.relative_to(folder).as_posix(): file.read_text("utf-8", "replace") for file in files}

    def search(self, question: str, limit: int) -> dict[str, str]:
        """Returns the names and first lines of the documents that fit a question best."""
        names, texts = list(self.texts), list(self.texts.values())
        return {names[i]: texts[i].strip().partition("\n")[0] for i in rank(question, texts)[:limit]}


def rank(question: str, texts: Sequence[str]) -> list[int]:
    """Returns the positions of the texts that share words with a question, the best first."""
    counts = [Counter(words(text)) for text in texts]
    total = sum(count.total() for count in counts)
    scores: dict[int, float] = {}
    for word in sorted(set(words(question))):
        found = [i for i, count in enumerate(counts) if word in count]
        for i in found:
            rarity = math.log(1 + len(texts) / len(found))
            length = counts[i].total() * len(texts) / total  # 1 is the average
            times = counts[i][word]
            scores[i] = scores.get(i, 0) + rarity * times / (times + K1 * (1 - B + B * length))
    return sorted(scores, key=lambda i: -scores[i])


def words(text: str) -> list[str]:
    return [word.removesuffix("s") for word in re.findall(r"\w+", text.lower()) if word not in COMMON]
