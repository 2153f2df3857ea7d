#!/bin/sh
# Entry point of deploy/Dockerfile.torch. `join` starts the full island with the PyTorch engine, or the Python island if
# an option needs it. Other commands go to `heliotrope`.
set -eu
[ "${1:-}" = join ] || exec heliotrope "$@"
shift

previous=
is_named=${HELIOTROPE_NAME:-}
for word in "$@"; do
  [ "$previous" != --device ] || word=--device=$word
  case $word in
    --compile | --no-compile | --exact | --invitation-file | --invitation-file=* | --device=xpu | --device=mps)
      echo "Starting the Python island, because only the Python island accepts ${word}." >&2
      exec heliotrope-island join "$@"
      ;;
    --name | --name=* | --config | --config=*) is_named=yes ;;
  esac
  previous=$word
done

# One volume holds the keys, the cached base models, and a folder of checkpoints for each run and island.
export HELIOTROPE_HOME="${HELIOTROPE_STATE:-/var/lib/heliotrope}"
unset HELIOTROPE_STATE

# The host binds a name to the first key that uses it. A replaced pod keeps its hostname but may have lost its key, so
# the name gets a random suffix. Pods that share the volume each need their own key for secure aggregation.
if [ -z "$is_named" ]; then
  host=$( (printenv HOSTNAME || uname -n) | tr '[:upper:]' '[:lower:]' | tr -c 'a-z0-9\n' - | cut -c1-56)
  folder=$HELIOTROPE_HOME/hosts/$host
  mkdir -p "$folder"
  [ -s "$folder/name" ] || echo "$host-$(od -An -N3 -tx1 /dev/urandom | tr -d ' ')" > "$folder/name"
  read -r HELIOTROPE_NAME < "$folder/name"
  export HELIOTROPE_NAME HELIOTROPE_KEY_FILE="${HELIOTROPE_KEY_FILE:-$folder/island.key}"
fi
exec heliotrope join --engine pytorch "$@"
