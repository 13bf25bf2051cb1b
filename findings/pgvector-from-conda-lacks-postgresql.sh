#!/usr/bin/env bash
# pgvector 0.8.1 (conda-forge): the package installs a PostgreSQL extension, but no PostgreSQL. It
# depends only on the client library libpq.
#
# So the installation succeeds, and the environment has neither postgres nor initdb. Name the package
# postgresql as well.
#
# Observed: 1 vector.control, 0 programs of the server.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
micromamba create -yq -p "$folder/env" -c conda-forge pgvector=0.8.1
extensions=$(find "$folder/env" -name vector.control | wc -l)
programs=$(find "$folder/env" -name postgres -o -name initdb | wc -l)
echo "$extensions vector.control, $programs programs of the server"
if ((extensions != 1 || programs != 0)); then
	echo "the package behaves differently now" >&2
	exit 1
fi
