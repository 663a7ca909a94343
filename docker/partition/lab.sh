# lab.sh - what partition.sh and reconnect.sh share: the containers of the lab and their rules.
# shellcheck shell=bash source-path=SCRIPTDIR
. "$(dirname "$0")/groups.sh"

# The addresses are those of the compose file, which a container has also while it is stopped.
look_at_lab() { # prints lines: node is-running address
    docker container inspect -f '{{slice .Name 1}} {{.State.Running}} {{range .NetworkSettings.Networks}}{{
        with .IPAMConfig}}{{.IPv4Address}}{{end}}{{end}}' "${nodes[@]}"
}

# The rules replace those before them. A stopped container loads the file when it starts.
load_rules() { # file node is-running
    docker cp "$1" "$2:/etc/partition.rules" >/dev/null
    [[ $3 == false ]] || docker exec -u root "$2" iptables-restore /etc/partition.rules
}

# Makes `deaf` true in all containers. Packets are dropped where they arrive.
apply() {
    local lab node source running address directory pid pids=() has_failed=
    declare -A addresses is_running
    lab=$(look_at_lab) || fail 1 "start the lab first: docker compose -f docker/partition/compose.yml up --build -d --wait"
    while read -r node running address; do
        [[ -n $address ]] || fail 1 "$node is another cluster's: end that one, and start the lab"
        addresses[$node]=$address is_running[$node]=$running
    done <<<"$lab"
    directory=$(mktemp -d)
    # shellcheck disable=SC2064 # The values are expanded now on purpose.
    trap "rm -r '$directory'" EXIT
    for node in "${nodes[@]}"; do
        {
            printf '*filter\n:INPUT ACCEPT [0:0]\n'
            for source in ${deaf[$node]:-}; do echo "-A INPUT -s ${addresses[$source]} -j DROP"; done
            echo COMMIT
        } >"$directory/$node"
        load_rules "$directory/$node" "$node" "${is_running[$node]}" &
        pids+=($!)
    done
    for pid in "${pids[@]}"; do wait "$pid" || has_failed=1; done
    [[ -z $has_failed ]] || fail 1 "not every node has its rules; try again"
}
