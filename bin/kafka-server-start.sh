#!/bin/sh
here=$(dirname "$0")
export MILENA_SCRIPTS="$here"
bin=${MILENA_BIN:-$here/../target/release/milena}
[ -x "$bin" ] || bin=milena
exec "$bin" kafka-server-start "$@"
