#!/bin/bash
# completion.sh - checks the completions that bash suggests for a command line.
set -u
source_dir=${srcdir:-.}/scripts/completions
build_dir=$(cd "${builddir:-.}" && pwd)
failures=0

# expect 'PROGRAM WORD... CURRENT' 'SUGGESTIONS': the last word is the one to complete; "" when it is empty.
expect()
{
    local COMP_WORDS COMP_CWORD COMPREPLY=()
    read -ra COMP_WORDS <<<"$1"
    [[ $1 == *' ' ]] && COMP_WORDS+=('')
    COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
    "_${COMP_WORDS[0]}" "$build_dir/${COMP_WORDS[0]}"
    if [[ "${COMPREPLY[*]}" != "$2" ]]; then
        echo "'$1': '${COMPREPLY[*]}', not '$2'"
        failures=$((failures + 1))
    fi
}

# shellcheck source=scripts/completions/trilith
. "$source_dir/trilith"
# shellcheck source=scripts/completions/trilithd
. "$source_dir/trilithd"
complete -p trilith trilithd >/dev/null || failures=1

expect 'trilith sta' 'status'
expect 'trilith sha' 'shards'
expect 'trilith ev' 'events'
expect 'trilith secret ' 'wait'
expect 'trilith hi' 'history'
expect 'trilith im' 'import'
expect 'trilith export ' ''
expect 'trilith -o json ge' 'get'
expect 'trilith get ' ''
expect 'trilith -o ' 'table json raw'
expect 'trilith --output = ta' 'table'
expect 'trilith --consistency =' 'linearizable causal local'
expect 'trilith --e' '--endpoints'
expect 'trilith put --if-a' '--if-absent'
expect 'trilith put -- --if-a' ''
expect 'trilith help sta' 'status'
expect 'trilith lease --timeout 5 re' 'renew revoke'
expect 'trilith bench --mode ' 'put get mixed'
expect 'trilith put k --idem' '--idempotency-key'
expect 'trilith -e ' ''
expect 'trilith log s' 'show'
expect 'trilith members a' 'add'
expect 'trilith members c' 'can-stop'
expect 'trilith members add ' ''
expect 'trilith token ' 'add list rotate remove'
expect 'trilith token add a --write ' ''
expect 'trilith get k --sec' '--secret-file'
expect 'trilith --ca ' ''
expect 'trilith lease re' 'renew revoke'
expect 'trilith lease grant --ta' '--tag'
expect 'trilith backup --et' '--etcd'
expect 'trilith backup --allow-m' '--allow-missing'
expect 'trilith watch --pre' '--prefix --previous'
expect 'trilith lock k -- ls --t' ''
expect 'trilith leader ' 'transfer'
expect 'trilith upgrade ' 'finish'
expect 'trilith fault fi' 'fixLink'
expect 'trilith fault print s' 'serverList'
expect 'trilith fault fullDisk ' 'on off'
expect 'trilithd --add' '--address'
expect 'trilithd --address ' ''
expect 'trilithd --allow-any-fs --peer' '--peer-listen'
expect 'trilithd --log-format ' 'text json'
expect 'trilithd --list-format ' 'array string'
expect 'trilithd --log-format = j' 'json'
expect 'trilithd --tls-c' '--tls-cert --tls-client-ca'
expect 'trilithd --allow-plain-http --sec' '--secret-file'
expect 'trilithd --allow-p3' '--allow-p384'
expect 'trilithd --alias ' ''

# Bash must suggest file names after each option whose argument is a file.
for option in $("$build_dir/trilithd" --help | sed -n 's/^ *\(--[a-z0-9-]*\)=\(FILE\|DIR\).*/\1/p'); do
    # shellcheck disable=SC2317 # The completion function calls compopt.
    if [[ $(compopt() { echo "$*"; }; expect "trilithd $option " '') != '-o default' ]]; then
        echo "trilithd $option: no names of files"
        failures=$((failures + 1))
    fi
done

# Bash must suggest an option only after the subcommands that accept it.
takes()
{
    local option=$1
    shift
    [[ $option == --consistency= ]] && option+='local'
    [[ $option == --mode= ]] && option+='get'
    [[ $option == --stop-before= ]] && option+='1:2'
    [[ $option == --idempotency= ]] && option+='key'
    [[ $option == *= ]] && option+='1'
    # The invalid TMPDIR keeps `trilith demo` from really starting a cluster.
    ! TMPDIR=/nowhere "$build_dir/trilith" -e nowhere "$@" "$option" 2>&1 | grep -q 'does not take'
}
own_options=$("$build_dir/trilith" --usage | grep -o -e '--[a-z0-9-]*=\?' | sort |
    grep -vxE -e '--(timeout|config|token-file|ca|secret-file|client-cert|client-key|endpoints|output)=|--(usage|help|version)')
[[ $(wc -w <<<"$own_options") == 56 ]] || { echo "options: $own_options"; failures=1; }
for words in 'get k' 'put k v' 'append k v' 'incr k' 'delete k' 'del k' 'scan p' 'ls p' help version 'txn {}' status shards 'reshard 2' 'export f' 'history k' 'import f' \
    'log show' 'log verify' 'backup /nowhere/f' 'verify /nowhere' 'restore /nowhere' \
    'inspect /nowhere' shell demo bench 'members list' 'members add a' 'members remove a' \
    'members keep a' 'members can-stop a' 'leader transfer' 'fault print' 'upgrade finish' scrub defrag 'init /nowhere/d' 'token add a' 'token list' \
    'token rotate a' 'token remove a' 'secret wait /nowhere' 'touch k' watch checkpoint 'lease grant' 'lease renew 1' 'lease keep 1' 'lease show 1' 'lease revoke 1' 'lock k'; do
    read -ra arguments <<<"$words"
    taken=
    for option in $own_options; do
        takes "$option" "${arguments[@]}" && taken+="${option%=}"$'\n'
    done
    suggested=
    COMP_WORDS=(trilith "${arguments[@]}" --)
    COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
    _trilith "$build_dir/trilith"
    for option in "${COMPREPLY[@]}"; do
        grep -qx -e "$option=\?" <<<"$own_options" && suggested+=$option$'\n'
    done
    if [[ $(sort <<<"$suggested") != $(sort <<<"$taken") ]]; then
        echo "trilith $words: suggested '$suggested', taken '$taken'"
        failures=$((failures + 1))
    fi
done
exit $((failures > 0))
