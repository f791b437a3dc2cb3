# The one build that the quickstart, the tests and the campaigns share: `. deploy/build.sh`, which also reads deps.sh.
# shellcheck shell=bash

# shellcheck source=deploy/deps.sh
. "$(dirname "${BASH_SOURCE[0]}")/deps.sh"

# The directory of its programs.
built=$(cd "$deps_repo" && realpath -m "${CARGO_TARGET_DIR:-target}")/quick

# cargo compiles the dependencies again for another selection of packages, because their features differ.
selected=(--workspace)

# in_build SUBCOMMAND ARGUMENT…: runs cargo with the build's profile and packages. The compiler allocates with jemalloc, and
# needs less time with huge pages.
in_build() {
    env -C "$deps_repo" MALLOC_CONF=thp:always,metadata_thp:always cargo "$1" --locked --profile quick "${selected[@]}" "${@:2}"
}

# Builds `shoal` and its supervisor. The small example makes cargo turn on the features that dev-dependencies ask for, so that
# the tests can use all that is compiled here. The arguments go to cargo.
build_program() {
    local selected=(--workspace)
    in_build build --bin shoal --bin shoal-supervisor --example supervisor "$@"
}

# Builds the tests, and the programs that they run. The arguments go to cargo.
build_tests() {
    in_build build --bins --tests --examples "$@"
}

# program_or_build [PROGRAM]: prints the full path of this program. Without one, builds `shoal` and prints its path.
program_or_build() {
    if [ -n "${1:-}" ]; then realpath -e "$1"; else deps build >&2 && build_program --quiet >&2 && echo "$built/shoal"; fi
}
