"""Runs the recipes of the guide against the real databases, and checks its table of scores."""

import json
import os
import pathlib
import re
import subprocess
import sys
import tempfile

import numpy as np

from common import VECTORS as V
from common import Case, call, points

GUIDE = (pathlib.Path(__file__).resolve().parents[4] / "docs/guides/migrate.md").read_text()
QUERY = np.linspace(-1, 2, V.shape[1]).astype("float32")
KEPT = range(1, len(V))  # each test deletes row 0 in the source


def section(title):
    return GUIDE.split(f"\n## {title}\n")[1].split("\n## ")[0]


def conversion(source, distance):
    """Returns the guide's formula from the source's value d to vectord's score."""
    row = re.search(rf"^\| {source} \|(.*)\|$", section("Scores and thresholds"), re.M)[1].split("|")
    formula = re.findall("`(.*?)`", row[["cosine", "euclid", "dot"].index(distance)])[0]
    return lambda d: eval(formula, {"d": d, "sqrt": np.sqrt})


class Recipes(Case):
    def follow(self, source, distance, values):
        """Runs the recipe. values has the source's result for QUERY, by the payload's n."""
        for language, code in re.findall(r"```(\w+) skip\n(.*?)```", section(source), re.S):
            code = code.replace("--distance cosine", f"--distance {distance}")
            subprocess.run([sys.executable if language == "python" else "sh", "-c", code], check=True)
        try:
            moved = {p["payload"]["n"]: p for p in points("items")}
            query = {"query": QUERY.tolist(), "limit": len(V), "with_payload": True}
            hits = call("POST", "/collections/items/points/query", query)["points"]
        finally:
            call("DELETE", "/collections/items")
        self.assertEqual(sorted(moved), list(KEPT))
        for n, point in moved.items():
            want = V[n] / np.linalg.norm(V[n]) if distance == "cosine" else V[n]
            np.testing.assert_allclose(point["vector"], want, atol=1e-6)
        self.assertEqual(len(hits), len(KEPT))
        for hit in hits:
            self.assertAlmostEqual(hit["score"], conversion(source, distance)(values[hit["payload"]["n"]]), delta=1e-4)
        return moved

    def test_chroma(self):
        import chromadb

        client = chromadb.PersistentClient("chroma")
        for distance, space in ("cosine", "cosine"), ("euclid", "l2"), ("dot", "ip"):
            items = client.create_collection("items", configuration={"hnsw": {"space": space}}, embedding_function=None)
            rows = range(len(V))
            items.add([f"doc-{n}" for n in rows], V, [{"n": n} for n in rows], [f"text {n}" for n in rows])
            items.delete(["doc-0"])
            found = items.query([QUERY], n_results=len(KEPT))
            moved = self.follow("Chroma", distance, {m["n"]: d for m, d in zip(found["metadatas"][0], found["distances"][0])})
            self.assertEqual(moved[3]["payload"], {"id": "doc-3", "document": "text 3", "n": 3})
            client.delete_collection("items")

    def test_lancedb(self):
        import lancedb

        items = lancedb.connect("lancedb").create_table("items", [{"id": n, "n": n, "vector": v} for n, v in enumerate(V)])
        items.delete("n = 0")
        for distance, metric in ("cosine", "cosine"), ("euclid", "l2"), ("dot", "dot"):
            found = items.search(QUERY).distance_type(metric).limit(len(V)).to_list()
            self.follow("LanceDB", distance, {row["n"]: row["_distance"] for row in found})

    def test_milvus_lite(self):
        # One process at a time may open the database.
        fill = """
import json, sys
from pymilvus import MilvusClient
metric, vectors, query = json.load(sys.stdin)
client = MilvusClient("milvus.db")
client.drop_collection("items")
client.create_collection("items", len(query), metric_type=metric)
client.insert("items", [{"id": n, "vector": v, "n": n} for n, v in enumerate(vectors)])
client.flush("items")
client.delete("items", [0])
print(json.dumps([[hit["id"], hit["distance"]] for hit in client.search("items", [query], limit=len(vectors))[0]]))
client.close()
"""
        for distance, metric in ("cosine", "COSINE"), ("euclid", "L2"), ("dot", "IP"):
            given = json.dumps([metric, V.tolist(), QUERY.tolist()])
            found = subprocess.check_output([sys.executable, "-c", fill], input=given, text=True)
            self.follow("Milvus Lite", distance, dict(json.loads(found.splitlines()[-1])))

    def test_pgvector(self):
        sql = self.start_postgres()
        sql("CREATE EXTENSION vector; CREATE TABLE items (id bigint, n int, note text, meta jsonb, embedding vector(6))")
        rows = ", ".join(f"""({n}, {n}, E'a \\\\ "b",\\nc', '{{"k": [1]}}', '{v.tolist()}')""" for n, v in enumerate(V))
        sql(f"INSERT INTO items VALUES {rows}; DELETE FROM items WHERE n = 0")
        for distance, operator in ("cosine", "<=>"), ("euclid", "<->"), ("dot", "<#>"):
            found = sql(f"SELECT n, embedding {operator} '{QUERY.tolist()}' FROM items")
            moved = self.follow("pgvector", distance, {int(n): float(d) for n, d in (row.split("|") for row in found.split())})
            self.assertEqual(moved[3]["payload"], {"n": 3, "note": 'a \\ "b",\nc', "meta": {"k": [1]}})

        others = "SELECT '[1,0.5]'::halfvec AS h, '{1:1,3:2}/5'::sparsevec AS s, '{}/5'::sparsevec AS e, '0101'::bit(4) AS b"
        sql(f"\\copy ({others}) TO 'others.csv' CSV HEADER")
        (point,) = self.load("others.csv", "--vector", "h", "--vector", "s", "--vector", "e", "--vector", "b:bits")
        self.assertEqual([point["vector"][name] for name in "hsb"], [[1, 0.5], {"indices": [0, 2], "values": [1, 2]}, [0, 1, 0, 1]])

    def start_postgres(self):
        """Starts a server that psql finds through the environment, and returns a function that runs SQL."""
        programs = os.environ.get("PGVECTOR_BIN") or self.skipTest("PostgreSQL with pgvector is not installed")
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        os.chmod(directory.name, 0o777)
        data = directory.name + "/data"

        def run(program, *args):  # PostgreSQL refuses to run as root
            user = "nobody" if os.getuid() == 0 else None
            subprocess.run([f"{programs}/{program}", "-D", data, *args], user=user, cwd="/", check=True, stdout=subprocess.DEVNULL)

        try:
            run("initdb", "-U", "postgres", "-A", "trust", "-E", "UTF8", "--no-sync")
        except PermissionError:
            self.skipTest(f"the user nobody may not run the programs in {programs}")
        run("pg_ctl", "start", "-l", data + "/log", "-o", f"-k {directory.name} -h ''")
        self.addCleanup(run, "pg_ctl", "stop", "-m", "immediate")
        os.environ.update(PGHOST=directory.name, PGUSER="postgres", PATH=os.environ["PATH"] + os.pathsep + programs)
        return lambda text: subprocess.check_output(["psql", "-XAtc", text], text=True)
