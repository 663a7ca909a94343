#!/bin/bash
# partition.sh - divides the nodes of the lab into groups that do not hear each other: all packets between them are
# dropped, without a reply. It replaces the partition before it. Published ports stay open.
set -euo pipefail
# shellcheck source-path=SCRIPTDIR
. "$(dirname "$0")/lab.sh"

usage='usage: partition.sh [--one-way | --put KEY=VALUE] "NODE NODE ..." "NODE ..." ...
  --one-way  drops only what the first group sends to the others
  --put      sends a write to the first node of the first group before that node notices the partition
  Nodes: node1 to node5. One that is in no group hears all, and all hear it.'

address_of() { echo "$1:8080"; }

[[ ${1:-} != -h && ${1:-} != --help ]] || { echo "$usage" && exit; }
parse_groups "$@"
[[ -z $put ]] || cut_and_put
apply
[[ -z $put ]] || fix_cut_links
print_deaf
