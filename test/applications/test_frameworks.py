"""Runs the settings of docs/guides/applications.md with the frameworks, and OpenAI's own client."""

import asyncio
import os

import httpx
import openai
import pytest
from conftest import ANSWERS

# The frameworks read these when they are imported.
os.environ.update(MEM0_TELEMETRY="false", HAYSTACK_TELEMETRY_ENABLED="false", AGNO_TELEMETRY="false")

MODEL = "sentence-transformers/all-MiniLM-L6-v2"


def check_answers(best):
    """best returns the text of the first hit for a question."""
    assert {question: best(question) for question in ANSWERS} == ANSWERS


def test_openai(page):
    client = openai.OpenAI(base_url=f"{page.url}/v1", api_key="none")
    assert client.models.list().data[0].id == MODEL

    as_bytes = client.embeddings.create(model=MODEL, input="a red fox")  # the client asks for base64
    as_numbers = client.embeddings.create(model=MODEL, input=["a red fox"], encoding_format="float")
    assert len(as_bytes.data[0].embedding) == 384
    assert as_bytes.data[0].embedding == pytest.approx(as_numbers.data[0].embedding)
    assert as_bytes.usage.prompt_tokens == 5

    with pytest.raises(openai.NotFoundError, match=MODEL) as refusal:
        client.embeddings.create(model="text-embedding-3-small", input="a red fox")
    assert refusal.value.code == "model_not_found"
    with pytest.raises(openai.BadRequestError, match="check_embedding_ctx_length"):
        client.embeddings.create(model=MODEL, input=[[64, 2579]])


def test_mem0(page, monkeypatch, tmp_path):
    monkeypatch.setenv("MEM0_DIR", str(tmp_path))
    monkeypatch.setenv("OPENAI_API_KEY", "for the language model, which is not called")
    memory = page.run("mem0")["memory"]

    for answer in ANSWERS.values():
        memory.add(answer, user_id="ada", infer=False)
    check_answers(lambda question: memory.search(question, filters={"user_id": "ada"})["results"][0]["memory"])

    memory.delete_all(user_id="ada")
    assert memory.get_all(filters={"user_id": "ada"})["results"] == []


def test_haystack(page):
    from haystack import Document
    from haystack_integrations.components.retrievers.qdrant import QdrantEmbeddingRetriever

    made = page.run("Haystack")
    documents = made["document_embedder"].run([Document(content=answer) for answer in ANSWERS.values()])["documents"]
    made["store"].write_documents(documents)

    retriever = QdrantEmbeddingRetriever(made["store"])
    check_answers(lambda question: retriever.run(made["text_embedder"].run(question)["embedding"])["documents"][0].content)


def test_langchain(page):
    store = page.run("LangChain")["store"]
    filler = [f"Form {n} is kept in drawer {n} of the archive." for n in range(1000)]

    store.add_texts([*filler, *ANSWERS.values()], batch_size=1000)
    check_answers(lambda question: store.similarity_search(question, k=1)[0].page_content)


def test_agno(page):
    from agno.knowledge.knowledge import Knowledge

    knowledge = Knowledge(vector_db=page.run("Agno")["vector_db"])
    for i, answer in enumerate(ANSWERS.values()):
        knowledge.insert(name=f"part {i}", text_content=answer)
    check_answers(lambda question: knowledge.search(question, max_results=1)[0].content)


class Letters:
    """A tokenizer that needs no download."""

    def encode(self, text):
        return [ord(letter) for letter in text]

    def decode(self, tokens):
        return "".join(map(chr, tokens))


def test_lightrag(page, monkeypatch, tmp_path):
    settings = page.variables("LightRAG")
    for name, value in settings.items():
        monkeypatch.setenv(name, value)

    from lightrag import LightRAG, QueryParam
    from lightrag.llm.openai import openai_embed
    from lightrag.utils import EmbeddingFunc, Tokenizer

    async def embed(texts):
        return await openai_embed.func(texts, model=settings["EMBEDDING_MODEL"], base_url=settings["EMBEDDING_BINDING_HOST"],
                                       api_key=settings["EMBEDDING_BINDING_API_KEY"])

    async def find_no_entities(*_, **__):
        return "<|COMPLETE|>"

    async def best_chunks():
        rag = LightRAG(working_dir=str(tmp_path), vector_storage=settings["LIGHTRAG_VECTOR_STORAGE"],
                       embedding_func=EmbeddingFunc(int(settings["EMBEDDING_DIM"]), embed, model_name=settings["EMBEDDING_MODEL"]),
                       llm_model_func=find_no_entities, tokenizer=Tokenizer("letters", Letters()))
        await rag.initialize_storages()
        await rag.ainsert(list(ANSWERS.values()))

        best = {}
        for question in ANSWERS:
            found = await rag.aquery_data(question, QueryParam(mode="naive", enable_rerank=False))
            best[question] = found["data"]["chunks"][0]["content"]
        await rag.finalize_storages()
        return best

    assert asyncio.run(best_chunks()) == ANSWERS
    assert "lightrag_vdb_chunks" in httpx.get(f"{page.url}/collections").text
