"""Finds out what the server does with each request field of qdrant-client. test_fields.py runs it.

- schema lists the client's routes and fields by reflection.
- marks says how a value of a request is varied.
- probes has the requests, with their marks.
- scenes prepares the data that a request meets, and observes what the request did.
- protocols sends a request over REST or gRPC.
- walk sends each request with and without each variation, and draws the verdicts.
- page writes the verdicts as docs/reference/qdrant-fields.md.
"""
