"""Saves models with sentence-transformers, and writes the vectors that the library computes for them.

TestIntegrationLibrary runs it: library.py FOLDER. It prints one case in each line, as JSON.
"""
import json
import pathlib
import random
import sys

import torch
from sentence_transformers import CrossEncoder, SentenceTransformer
from sentence_transformers.sentence_transformer.modules import Dense, Normalize

MINILM = "sentence-transformers/all-MiniLM-L6-v2"
MPNET = "sentence-transformers/all-mpnet-base-v2"
MULTILINGUAL = "sentence-transformers/paraphrase-multilingual-MiniLM-L12-v2"
TEXTS = [
    "How do I get a refund?",
    "query: Run KubeCtl in Zürich, 東京 or [MASK] <mask>!",
    "ok",  # rounding hurts short texts most
    # The topic changes, so that a wrong limit gives another vector.
    "The cat sleeps in the garden while it rains. " * 14 + "Send the invoice before the payment is due. " * 30,
]
folder = pathlib.Path(sys.argv[1])
torch.manual_seed(1)


def report(name, model, **case):
    print(json.dumps({"name": name, "texts": TEXTS, "limit": model.max_seq_length, **case,
                      "passages": model.encode_document(TEXTS, batch_size=1).tolist(),
                      "queries": model.encode_query(TEXTS[:2], batch_size=1).tolist()}), flush=True)


def save(name, model):
    path = str(folder / name)
    model.save(path, create_model_card=False)
    report(name, SentenceTransformer(path, model_kwargs={"dtype": torch.float32}), folder=path)


def minilm(**options):
    model = SentenceTransformer(MINILM, **options)
    model.max_seq_length = 48
    return model


model = SentenceTransformer(MPNET)
report("download", model, download=MPNET)
model.max_seq_length = 48
save("mpnet", model)
save("multilingual", SentenceTransformer(MULTILINGUAL))
save("half", minilm().half())
save("truncated", minilm(truncate_dim=100))

model = minilm()
model.tokenizer.add_tokens(["kubectl", "get a", "東京"])
model[0].auto_model.resize_token_embeddings(len(model.tokenizer), mean_resizing=False)
save("added-words", model)

for mode in "mean", "cls":
    model = minilm(prompts={"query": "query: ", "document": "" if mode == "mean" else "find this note for me: "})
    model[1].pooling_mode, model[1].include_prompt = mode, False
    save("prompt-left-out-of-" + mode, model)

first, pooling, _ = minilm()
save("dense", SentenceTransformer(modules=[first, pooling, Dense(384, 100), Normalize()]))
save("two-dense", SentenceTransformer(modules=[
    first, pooling, Dense(384, 200, activation_function=torch.nn.GELU()),
    Dense(200, 50, bias=False, activation_function=None)]))

# Joined at random, these parts meet each rule by which byte-level BPE finds words and added tokens.
PARTS = [" ", "  ", " " * 25, "\n", "\r\n", "\t", "\f", "\x85", "\xa0", "\u3000", "\u200b", "'s", "'LL", "n't", "’s",
         "the", "HTTPServer", "ǅ", "7", "12345", "½", "/", "...", "_", "e\u0301", "\u0323", "\u212b", "\u1112\u1161",
         "火车", "。", "ภาษาที่", "हिन्दी", "مَرْحَبًا", "👨\u200d👩", "acgt" * 300, "[MASK]", "<|reserved_200020|>", "<|"]
random.seed(1)
HARD = ["".join(random.choices(PARTS, k=8)) for _ in range(3000)]
for name in "granite-embedding-small-english-r2", "granite-embedding-97m-multilingual-r2":
    model = SentenceTransformer("ibm-granite/" + name, model_kwargs={"dtype": torch.float32})
    model.max_seq_length = 8192  # the server reads no more
    report(name, model, download="ibm-granite/" + name, cosine=0.998, tokens=dict(zip(HARD, model.tokenizer(HARD).input_ids)))
model.max_seq_length = 300
save("modernbert", model)

RERANKER = "cross-encoder/ms-marco-MiniLM-L6-v2"
CrossEncoder(RERANKER).save(str(folder / "reranker"), create_model_card=False)
print(json.dumps({"name": "reranker", "folder": str(folder / "reranker"), "refusal": "cross-encoder"}))
print(json.dumps({"name": "download-reranker", "download": RERANKER, "refusal": "cross-encoder"}))
