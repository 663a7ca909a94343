# groups.sh - the groups of a partition, as they are given on a command line. For partition.sh and scripts/lab, whose
# text $usage is.
# shellcheck shell=bash

nodes=(node1 node2 node3 node4 node5)
declare -A deaf # deaf[NODE]: the nodes that NODE does not hear, separated by spaces
put=''          # KEY=VALUE of --put
first_group=()

fail() { # exit-code message
    echo "${0##*/}: $2" >&2
    exit "$1"
}

is_node() { # word
    [[ " ${nodes[*]} " == *" $1 "* ]]
}

port_of() { # node; prints its HTTP port on 127.0.0.1
    echo $((8079 + ${1#node}))
}

# Sets `deaf`, `put` and `first_group`. A node that is in no group hears all, and all hear it.
parse_groups() { # [--one-way | --put KEY=VALUE] "NODE NODE ..." "NODE ..." ...
    local one_way='' number=0 group members node source from to
    declare -A group_of
    case ${1:-} in
    --one-way) one_way=1 && shift ;;
    --put)
        [[ ${2:-} == ?*=* ]] || fail 2 "--put needs KEY=VALUE"$'\n'"${usage:?}"
        put=$2 && shift 2
        ;;
    esac
    [[ ${1:-} != -* ]] || fail 2 "unknown option $1"$'\n'"$usage"
    [[ $# -ge 2 ]] || fail 2 "two groups at least"$'\n'"$usage"
    for group; do
        number=$((number + 1))
        [[ $group =~ [^[:space:]] ]] || fail 2 "group $number is empty"
        read -ra members <<<"${group//$'\n'/ }"
        [[ $number -gt 1 ]] || first_group=("${members[@]}")
        for node in "${members[@]}"; do
            is_node "$node" || fail 2 "unknown node \"$node\": the nodes are ${nodes[*]}"
            [[ -z ${group_of[$node]:-} ]] || fail 2 "$node is there twice"
            group_of[$node]=$number
        done
    done
    for node in "${nodes[@]}"; do
        for source in "${nodes[@]}"; do
            from=${group_of[$source]:-} to=${group_of[$node]:-}
            [[ -n $from && -n $to && $from != "$to" ]] || continue
            [[ -z $one_way || $from == 1 ]] || continue
            deaf[$node]+="$source "
        done
    done
}

# Appends to the caller's array `requests` the arguments of curl that break or fix the links between the first group and
# the nodes that it does not hear. The links of the group's first node come last. The calling script defines address_of.
add_link_requests() { # fail-link|fix-link
    local node source
    for node in "${first_group[@]:1}" "${first_group[0]}"; do
        for source in ${deaf[$node]:-}; do
            requests+=(--next -fsS -m 10 --noproxy '*' -o /dev/null -H 'Content-Type: application/json'
                -d "{\"to\":\"$(address_of "$source")\"}" "http://127.0.0.1:$(port_of "$node")/v1/faults/$1")
        done
    done
}

# Cuts the first group off, sends the write of --put to its first node, and prints the response.
#
# A leader that is cut off accepts writes only until it steps down, after an election timeout of 300 ms. Loading packet
# filters can take longer than that. So one curl process breaks the links by fault injection, and then sends the write
# on the same connection.
cut_and_put() {
    local requests=()
    add_link_requests fail-link
    curl --fail-early "${requests[@]:1}" --next -sS -m 60 --noproxy '*' -X PUT --data-raw "${put#*=}" \
        "http://127.0.0.1:$(port_of "${first_group[0]}")/v1/kv/${put%%=*}" || {
        fix_cut_links
        fail 1 "--put needs all nodes of the first group to be running"
    }
}

# Removes the faults of cut_and_put, after packet filters have replaced them.
fix_cut_links() {
    local requests=()
    add_link_requests fix-link
    curl "${requests[@]:1}" || true
}

print_deaf() {
    local node
    for node in "${nodes[@]}"; do
        if [[ -z ${deaf[$node]:-} ]]; then
            echo "$node hears all"
        else
            echo "$node does not hear ${deaf[$node]% }"
        fi
    done
}
