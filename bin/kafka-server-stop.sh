#!/bin/sh
# Asks the Milena servers of this machine to stop (SIGTERM). With a properties file: only the one that was started with it.
# --process-role=ROLES or --node-id=ID: only those whose properties file says so.
role= id= given=
usage() {
    echo "USAGE: $0 [server.properties] [--process-role=ROLES] [--node-id=ID]" >&2
    exit "$1"
}
for arg; do
    case $arg in
        -h | --help) usage 0 ;;
        --process-role=?*) role=${arg#*=} ;;
        --node-id=?*) id=${arg#*=} ;;
        # Also what a script gives whose variable is not set: that must not mean all servers.
        "" | -*) usage 1 ;;
        *)
            [ -z "$given" ] || usage 1
            given=$arg
            ;;
    esac
done
pids=$(ps ax -o pid= -o args= | awk '
    { n = split($2, path, "/") }
    path[n] == "milena" && ($3 == "kafka-server-start" || NF == 2) { print $1 }')
# The properties file of a server's command line: the first word behind the command that belongs to no flag.
file_of() {
    if [ -r "/proc/$1/cmdline" ]; then
        tr '\0' '\n' <"/proc/$1/cmdline"
    else
        ps -p "$1" -o args= | tr ' ' '\n'
    fi | awk 'NR < 3 { next } value { value = 0; next } $0 == "--override" { value = 1; next } !/^-/ { print; exit }'
}
# The working directory of a process. macOS has no /proc.
directory_of() {
    if [ -d "/proc/$1" ]; then
        echo "/proc/$1/cwd"
    else
        lsof -a -p "$1" -d cwd -Fn | sed -n 's/^n//p'
    fi
}
asked=
for pid in $pids; do
    file=$(file_of "$pid")
    case $file in /*) ;; ?*) file=$(directory_of "$pid")/$file ;; esac
    value() { sed -n "s/^$1=//p" "$file" 2>/dev/null | tail -n 1; }
    if [ -n "$given" ]; then
        [ "$file" = "$given" ] || [ "$file" -ef "$given" ] || continue
    fi
    if [ -n "$id" ]; then
        [ "$(value 'node\.id')" = "$id" ] || continue
    elif [ -n "$role" ]; then
        [ "$(value 'process\.roles')" = "$role" ] || continue
    fi
    kill -s "${SIGNAL:-TERM}" "$pid"
    asked=yes
done
if [ -z "$pids" ] || { [ -n "$given" ] && [ -z "$asked" ]; }; then
    echo "No kafka server to stop"
    exit 1
fi
