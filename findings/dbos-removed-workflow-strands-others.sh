#!/usr/bin/env bash
# dbos 3.9.0 (PyPI): after an unused workflow is removed, the runs of other workflows are not recovered.
#
# By design, DBOS recovers only the runs of its application's version, which by default is one hash of the source
# of all workflows. So if you move workflows elsewhere one by one, the interrupted runs of the remaining ones stay
# PENDING, although their code is the same. Set application_version to the old value, or keep an old process.
#
# Observed, for a run whose process has ended in the middle:
#   without the unused workflow: PENDING
#   the same with the old application_version: SUCCESS
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder"
"$folder/bin/pip" install --quiet dbos==3.9.0
cd "$folder"
cat >app.py <<'PYTHON'
import os
import sys
import time

from dbos import DBOS

first = sys.argv[1] == "first"
version = {"application_version": sys.argv[2]} if sys.argv[2:] else {}
DBOS(config={"name": "shop", "system_database_url": "sqlite:///shop.db", "log_level": "ERROR", **version})


@DBOS.workflow()
def refund():
    if first:
        print(DBOS.application_version, flush=True)
        os._exit(0)


if first:

    @DBOS.workflow()
    def unused():
        pass


DBOS.launch()
if first:
    refund()
end = time.monotonic() + 15
while (status := DBOS.list_workflows()[0].status) != "SUCCESS" and time.monotonic() < end:
    time.sleep(0.1)
print(status)
DBOS.destroy()
PYTHON
version=$(bin/python app.py first)
changed=$(bin/python app.py later)
pinned=$(bin/python app.py later "$version")
echo "without the unused workflow: $changed"
echo "the same with the old application_version: $pinned"
[[ $changed == PENDING && $pinned == SUCCESS ]] || { echo "DBOS behaves differently now" >&2; exit 1; }
