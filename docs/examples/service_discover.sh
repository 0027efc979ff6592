#!/bin/sh
# Service discovery, the side of the client: which instances are there, now and from now on.
#
#   service_discover.sh SERVICE
#
# Prints `+ NAME ADDRESS` for each instance that is there, comes, or registers anew, and `- NAME`
# for each that goes. It asks for a revision, reads the instances as of that revision,
# and watches from the one behind it: no instance can come or go in between unseen. etcdctl
# resumes the watch by itself when it must change to another of $ETCDCTL_ENDPOINTS.
# After a compaction it cannot, so the script reads again, and tells who has gone meanwhile.
# Names and addresses may not contain line breaks. service_register.sh is the other side.
# `quorate discover` answers the same in DNS: see docs/discovery.md.
set -eu
export ETCDCTL_API=3
prefix=services/$1/

# The file `told` has the keys of the instances that the reader knows of.
files=$(mktemp -d)
trap 'rm -r "$files"' EXIT
: >"$files/told"

came() {
    echo "+ ${1#"$prefix"} $2"
    grep -Fqx -e "$1" "$files/told" || printf '%s\n' "$1" >>"$files/told"
}

went() {
    echo "- ${1#"$prefix"}"
    grep -Fvx -e "$1" "$files/told" >"$files/rest" || true
    mv "$files/rest" "$files/told"
}

read_all() {
    answer=$(etcdctl get "$prefix" -w json) &&
        revision=$(printf '%s\n' "$answer" | sed 's/.*"revision":\([0-9]*\).*/\1/') &&
        etcdctl get --prefix "$prefix" --rev="$revision" >"$files/all"
}

while :; do
    until read_all; do sleep 1; done
    grep -Fvx -f "$files/all" "$files/told" | while read -r key; do went "$key"; done
    while read -r key && read -r address; do came "$key" "$address"; done <"$files/all"

    etcdctl watch --prefix "$prefix" --rev=$((revision + 1)) |
        while read -r kind && read -r key && read -r address; do
            case $kind in
            PUT) came "$key" "$address" ;;
            DELETE) went "$key" ;;
            esac
        done
    sleep 1
done
