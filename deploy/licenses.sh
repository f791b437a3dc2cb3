#!/usr/bin/env bash
# Prints the licences of all crates that are linked into the program, also those of the C code that they bundle.
set -euo pipefail
cd "$(dirname "$0")/.."
. deploy/deps.sh
have jq || install_packages jq >&2
export LC_ALL=C

targets=({x86_64,aarch64}-unknown-linux-gnu)
linked=$(cargo tree --locked --package shoal --edges normal,no-proc-macro --prefix none "${targets[@]/#/--target=}" | cut -d' ' -f1,2)
crates=$(cargo metadata --locked --format-version 1 "${targets[@]/#/--filter-platform=}" | jq -er --arg linked "$linked" '
    ($linked / "\n") as $all | .packages | sort_by(.name)[] | select(.source and ("\(.name) v\(.version)" | IN($all[]))) |
    ["\(.name) \(.version)", .license // "see its files", .repository // "the crate of this name", .manifest_path, (.authors | join(", "))] | @tsv')

echo "Shoal contains Rust's standard library (MIT OR Apache-2.0), and the following crates without changes."
declare -A first_with
while IFS=$'\t' read -r crate license source manifest authors; do
    printf '\n======== %s\nLicense: %s\nSource: %s\n' "$crate" "$license" "$source"
    [ -z "$authors" ] || echo "Authors: $authors"
    dir=$(dirname "$manifest")
    mapfile -t files < <(find "$dir" -type f -regextype egrep -iregex '.*/(licen[cs]e|copying|copyright|notice)[^/]*' ! -name '*.rs' -printf '%P\n' | sort)
    [ ${#files[@]} -gt 0 ] || echo "The crate comes without a copy of its license."
    for file in "${files[@]}"; do
        digest=$(sha256sum <"$dir/$file")
        printf '\n-------- %s\n' "$file"
        if [ -n "${first_with[$digest]:-}" ]; then
            echo "The same text as ${first_with[$digest]}."
        else
            first_with[$digest]="$file of $crate"
            cat "$dir/$file"
        fi
    done
done <<<"$crates"
