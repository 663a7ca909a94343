#!/bin/sh
# words.sh - prints the lines, in any language, that break the rules about words in docs/style.md. Run by tidy.sh.
set -eu
cd "${srcdir:-.}"
terms='answer(s|ed|ing)?|births?|crowd(s|ed)?|newcomers?|strangers?|rooms?|is_right|carry_out|given_up'
# A message that may contain a banned word, because users' scripts may depend on its exact text.
allowed='Socket address does not answer'

search() { # Arguments: the options and the pattern for grep.
    find src include tests bench -type f ! -name words.sh ! -path '*/corpus/*' |
        grep -E '(\.([ch]|css|html|m?js|md|mk|patch|pml|proto|py|sh|txt)|/Dockerfile)$' | sort |
        LC_ALL=C xargs grep -HnE "$@"
}

report() { # Argument: the message to print for each matching line.
    cut -d: -f1,2 | sed "s,\$,: $1,"
}

search -i "(^|[^a-z])(un)?($terms)([^a-z]|\$)" | grep -vE "$allowed" |
    report 'nonstandard term; see "Terms" in docs/style.md'
# These words are banned only in the names of structs and functions, because "best effort" is a standard term.
search 'struct (effort|glance)|(effort|glance)s?[_(]|_(effort|glance)' |
    report 'nonstandard name; see "Terms" in docs/style.md'
# The verb "take" does not say whether a function parses, allocates, appends or dequeues.
search '(^|[^a-zA-Z0-9_])take_[a-z0-9_]+\(' | report 'name begins with take_; use a verb that says what the function does'
# Find comments that begin like a fragment. After # or // at the start of a line, only a capitalized word counts,
# because the line may continue a sentence.
search '(/\* |"""|[^ ] +(#|//) )([Oo]f|[Ll]ikewise|[Aa]s of)[^a-z]|(#|//) (Of|Likewise|As of)[^a-z]' |
    report 'comment cannot be read alone'
