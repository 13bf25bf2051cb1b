"""Imports files that the real libraries write, and lets them read what vectord exports."""

import datetime
import decimal
import json
import struct
import subprocess
import uuid

import duckdb
import h5py
import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.feather
import pyarrow.json
import pyarrow.parquet as pq

from common import VECTORS as V
from common import Case, call

N, DIM = V.shape


def fixed(matrix):
    return pa.FixedSizeListArray.from_arrays(pa.array(matrix.ravel()), matrix.shape[1])


def both(table, **options):
    """Writes a table as Parquet and as Arrow, and returns the names."""
    pq.write_table(table, "t.parquet", **options)
    pyarrow.feather.write_feather(table, "t.arrow", chunksize=7)
    return "t.parquet", "t.arrow"


class Import(Case):
    def test_pyarrow_component_types(self):
        tiny = V.astype("float16")
        tiny[0, 0] = 6e-8  # arrow-go's own conversion loses this
        for matrix in V, V.astype("float64"), tiny, (V * 30).astype("int8"), abs(V * 60).astype("uint8"):
            for name in both(pa.table({"embedding": fixed(matrix)})):
                self.expect(matrix, name)

    def test_pyarrow_pages(self):
        many = np.random.default_rng(2).normal(size=(700, 33)).astype("float32")
        for options in (
            dict(dictionary_pagesize_limit=4000, data_page_size=1000, write_batch_size=50),  # a dictionary, then none
            dict(use_compliant_nested_type=False, row_group_size=99, compression="gzip"),  # the leaf is "item"
            dict(data_page_version="2.0", use_dictionary=False, use_byte_stream_split=True, compression="zstd"),
        ):
            pq.write_table(pa.table({"v": fixed(many)}), "t.parquet", **options)
            self.expect(many, "t.parquet")

    def test_payload_types(self):
        key = uuid.uuid4()
        moment = datetime.datetime(2026, 1, 2, 3, 4, 5, 678000)
        columns = {
            "int": ([-(2**63), None], pa.int64(), -(2**63)),
            "uint": ([2**64 - 1, None], pa.uint64(), 2**64 - 1),
            "uint32": ([2**32 - 1, None], pa.uint32(), 2**32 - 1),
            "score": ([0.1, float("nan")], pa.float64(), 0.1),
            "version": ([True, None], pa.bool_(), True),
            "decimal": ([decimal.Decimal("-12.50"), None], pa.decimal128(20, 2), -12.5),
            "zoned": ([moment, None], pa.timestamp("ns", "UTC"), "2026-01-02T03:04:05.678Z"),
            "local": ([moment, None], pa.timestamp("ms"), "2026-01-02T03:04:05.678"),
            "date": ([moment.date(), None], pa.date32(), "2026-01-02"),
            "time": ([moment.time(), None], pa.time64("us"), "03:04:05.678"),
            "bytes": ([b"\xff\0", None], pa.binary(), "/wA="),
            "uuid": ([key.bytes, None], pa.uuid(), str(key)),
            "json": (['{"a": 1}', None], pa.json_(), {"a": 1}),
            "category": (["é", None], pa.dictionary(pa.int8(), pa.string()), "é"),
            "tags": ([["a", None], None], pa.list_(pa.string()), ["a", None]),
            "counts": ([[2**53 + 1], None], pa.list_(pa.int64()), [2**53 + 1]),
            "weights": ([[0.1, None], None], pa.list_(pa.float64()), [0.1, None]),
            "map": ([[(1, "a"), (2, None)], None], pa.map_(pa.int32(), pa.string()), {"1": "a", "2": None}),
            "nested": ([[{"a": ["x"]}, {"a": []}, None], None], None, [{"a": ["x"]}, {"a": []}, None]),
            "nothing": ([None, None], pa.null(), None),
        }
        table = pa.table({"v": fixed(V[:2]), **{name: pa.array(c[0], c[1]) for name, c in columns.items()}})
        for name in both(table):
            self.refused('"v", "counts", "weights"', name)
            first, second = self.expect(V[:2], name, "--vector", "v")
            self.assertEqual(first["payload"], {name: c[2] for name, c in columns.items()}, name)
            self.assertEqual(second["payload"], dict.fromkeys(columns), name)

    def test_missing_vectors(self):
        rows = pa.array([None, [], [None, None], [0, 0], [1, None], [1, 2, 3], [1, 2]], pa.list_(pa.float32()))
        for name in both(pa.table({"v": rows})):
            self.refused(f'{name}: row 4, column "v": component 1 is NaN or null', name)
            found = self.load(name, "--skip-bad-rows", name + ".bad")
            self.assertEqual({p["id"]: p["vector"] for p in found}, {0: {}, 1: {}, 2: {}, 3: [0, 0], 6: [1, 2]})
            for text in "3 rows without a vector", "1 row with a vector of only zeros", "2 bad rows":
                self.assertIn(text, self.output)
            with open(name + ".bad") as bad:
                self.assertEqual([json.loads(line)["row"] for line in bad], [{"v": [1, None]}, {"v": [1, 2, 3]}])

    def test_multivectors(self):
        cube = V.reshape(N, 2, 3)
        for matrix in cube, cube.transpose(0, 2, 1):  # the second one has a permutation
            for name in both(pa.table({"t": pa.FixedShapeTensorArray.from_numpy_ndarray(matrix)})):
                self.expect(matrix, name)
        for name in both(pa.table({"t": cube.tolist()})):
            self.expect(cube, name)

    def test_polars(self):
        frame = pl.DataFrame({"id": range(N), "v": V, "title": [f"a title longer than 12 bytes {i}" for i in range(N)]})
        frame.write_parquet("p.parquet")
        frame.with_columns(pl.col("v").arr.to_list()).write_ipc("p.arrow", compression="zstd")
        frame.write_ndjson("p.jsonl")
        for name in "p.parquet", "p.arrow", "p.jsonl":
            self.assertEqual(self.expect(V, name)[3]["payload"], {"title": frame["title"][3]})

    def test_duckdb(self):
        source = pa.table({"n": range(N), "v": fixed(V)})  # noqa: F841, DuckDB finds it by its name
        select = "SELECT format('00000000-0000-0000-0000-{:012x}', n)::UUID AS id, v, n::HUGEINT AS huge FROM source"
        for name, options in ("d1.parquet", ""), ("d2.parquet", "(PARQUET_VERSION V2)"), ("d.csv", ""), ("d.json", ""):
            duckdb.sql(f"COPY ({select}) TO '{name}' {options}")
            last = self.expect(V, name)[-1]
            self.assertEqual((last["id"], last["payload"]), (str(uuid.UUID(int=N - 1)), {"huge": N - 1}))

    def test_pandas(self):
        frame = pd.DataFrame({"id": [f"doc-{i}" for i in range(N)], "embedding": list(V)})
        frame.to_parquet("p.parquet")
        frame.to_json("p.jsonl.gz", orient="records", lines=True)
        frame.to_csv("p.csv", index=False)
        for name, tolerance in ("p.parquet", 0), ("p.jsonl.gz", 1e-7), ("p.csv", 1e-6):
            self.expect(V, name, "--number-rows", tolerance=tolerance)
            ids = {p["id"]: p["payload"]["id"] for p in self.load(name)}
            self.assertEqual(ids, {str(uuid.uuid5(uuid.NAMESPACE_URL, key)): key for key in frame["id"]})
        pd.DataFrame({"text": ["a"], "embedding": [np.linspace(0, 1, 1536)]}).to_csv("cut.csv")
        self.refused("has left out most of its numbers", "cut.csv")

    def test_datasets(self):
        import datasets

        data = datasets.Dataset.from_dict({"text": ["a"] * N, "embeddings": V.tolist()})
        data.save_to_disk("saved")
        data.to_parquet("d.parquet")
        data.to_json("d.json")
        data.to_csv("d.csv")
        self.expect(V, "saved/data-00000-of-00001.arrow")
        self.expect(V, "d.parquet")
        self.expect(V, "d.json", tolerance=1e-7)
        self.expect(V, "d.csv", tolerance=1e-6)

    def test_numpy(self):
        wide = np.random.default_rng(3).normal(size=(600, 2000))  # more than one block in Fortran order
        for matrix in V, pd.DataFrame(V).to_numpy(), np.asfortranarray(wide), np.asfortranarray(V.reshape(N, 2, 3)):
            np.save("m.npy", matrix)
            self.expect(matrix, "m.npy")
        for save in np.savez, np.savez_compressed:
            save("m.npz", x=np.asfortranarray(V), id=np.arange(N) + 5, word=np.array(["größe"] * N))
            first = self.expect(V, "m.npz")[0]
            self.assertEqual((first["id"], first["payload"]), (5, {"word": "größe"}))
        np.savez("two.npz", train=V, test=V[:3])
        self.refused("--ignore", "two.npz")
        self.expect(V, "two.npz", "--ignore", "test")
        np.save("bits.npy", np.packbits(V.reshape(-1, 16) > 0, axis=1))
        self.expect(V.reshape(-1, 16) > 0, "bits.npy", "--vector", "vector:bits")
        for name, matrix in ("m.fbin", V), ("m.u8bin", abs(V * 60).astype("uint8")):
            with open(name, "wb") as file:
                file.write(struct.pack("<II", N, DIM) + matrix.tobytes())
            self.expect(matrix, name)

    def test_hdf5_error_converts(self):
        with h5py.File("m.hdf5", "w") as file:
            file.create_dataset("train", data=V, compression="lzf")
        command = self.vectord("import", "m.hdf5", "--collection", "c", code=1).strip().splitlines()[-1]
        subprocess.run(command, shell=True, check=True)
        self.expect(V, "train.npy")

    def test_layout_of_milvus_bulk_writer(self):
        half = V.astype("float16")
        table = pa.table({"v": fixed(half.view("uint8")), "s": ['{"3": 0.5}'] * N, "$meta": ['{"color": "red"}'] * N})
        pq.write_table(table, "m.parquet")
        first = self.load("m.parquet", "--vector", "v:float16", "--vector", "s")[0]
        np.testing.assert_array_equal(np.float32(first["vector"]["v"]), half[0])
        self.assertEqual((first["vector"]["s"], first["payload"]), ({"indices": [3], "values": [0.5]}, {"color": "red"}))


class Export(Case):
    def test_others_read_it(self):
        multi = {"size": 2, "distance": "Dot", "multivector_config": {"comparator": "max_sim"}}
        call("PUT", "/collections/all", {"vectors": {"": {"size": 2, "distance": "Dot"}, "m": multi}, "sparse_vectors": {"s": {}}})
        full = {"": [1, 0.5], "m": [[1, 2], [3, 4.5]], "s": {"indices": [4_000_000_000], "values": [2]}}
        key = str(uuid.uuid4())
        written = [
            {"id": 1, "vector": full, "payload": {"a": 1}, "expires_at": "2100-01-02T03:04:05.678Z"},
            {"id": 2**64 - 1, "vector": {}, "payload": {"a": ["another type"]}},
            {"id": key, "vector": {"": [2, 3]}},
        ]
        call("PUT", "/collections/all/points?wait=true", {"points": written})
        self.vectord("export", "e.parquet", "--collection", "all")
        self.vectord("export", "e.jsonl", "--collection", "all")
        self.assertEqual(pq.read_schema("e.parquet").field("vector").type.list_size, 2)
        self.assertEqual(pl.read_parquet("e.parquet").schema["vector"], pl.Array(pl.Float32, 2))
        tables = {
            "pyarrow, Parquet": pq.read_table("e.parquet"),
            "pyarrow, JSON": pyarrow.json.read_json("e.jsonl"),
            "polars, Parquet": pl.read_parquet("e.parquet").to_arrow(),
            "polars, JSON": pl.read_ndjson("e.jsonl").to_arrow(),
            "DuckDB, Parquet": pa.table(duckdb.sql("FROM 'e.parquet'")),
            "DuckDB, JSON": pa.table(duckdb.sql("FROM 'e.jsonl'")),
        }
        for reader, table in tables.items():
            with self.subTest(reader):
                self.assertEqual(table["id"].to_pylist(), ["1", str(2**64 - 1), key])
                self.assertEqual(table["vector"].to_pylist(), [full[""], None, [2, 3]])
                self.assertEqual(table["vector_m"].to_pylist(), [full["m"], None, None])
                self.assertEqual(table["vector_s"].to_pylist(), [full["s"], None, None])
                self.assertEqual([json.loads(p) for p in table["payload"].to_pylist()], [p.get("payload", {}) for p in written])
                self.assertEqual(table["expires_at"].null_count, 2)
