#!/usr/bin/env bash
# msgspec 0.23.0 (PyPI): two equal dataclasses give different JSON if one of them was decoded.
#
# For a missing field with a plain default, the decoder leaves the attribute to the class. The
# encoder only writes the attributes of the instance. So a service that decodes a message and passes
# it on drops the defaults, although nobody has asked for omit_defaults. A default_factory is written.
#
# Observed, for Order(item="tea", count=1, notes=[]):
#   constructed: {"item":"tea","count":1,"notes":[]}
#   decoded:     {"item":"tea","notes":[]}
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder"
"$folder/bin/pip" install --quiet msgspec==0.23.0
"$folder/bin/python" - <<'PY'
import dataclasses

import msgspec


@dataclasses.dataclass
class Order:
    item: str
    count: int = 1
    notes: list[str] = dataclasses.field(default_factory=list)


constructed, decoded = Order("tea"), msgspec.json.decode(b'{"item":"tea"}', type=Order)
texts = [msgspec.json.encode(order).decode() for order in (constructed, decoded)]
print(f"constructed: {texts[0]}\ndecoded:     {texts[1]}")
assert constructed == decoded
assert texts == ['{"item":"tea","count":1,"notes":[]}', '{"item":"tea","notes":[]}'], "msgspec behaves differently now"
PY
