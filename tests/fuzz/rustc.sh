#!/usr/bin/env bash
# The compiler of tests/scripts/fuzz.sh for the crates of this workspace: `rustc.sh RUSTC ARGUMENT…`.
# It adds libFuzzer's counters to the crates that parse. Each further counter would slow down each input.
flags=()
case ${CARGO_CRATE_NAME:-} in
shoal_fuzz) flags+=(--cfg fuzzing) ;;
shoal | shoal_common | shoal_compose | shoal_dns | shoal_flags | shoal_guest | shoal_image | shoal_manager | shoal_proxy | shoal_raft | shoal_state | shoal_template)
    flags+=(-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-{level=3,inline-8bit-counters,trace-compares})
    ;;
esac
# The interceptors show libFuzzer the words that memcmp looks for.
[[ " $* " != *" --test "* ]] || flags+=(
    -Clink-arg={-Wl\,--whole-archive,"$SHOAL_FUZZ_LIBRARY"_{no_main,interceptors}-"$(uname -m)".a,-Wl\,--no-whole-archive}
    -Clink-arg=-l{stdc++,m,c,gcc}
)
exec "$@" "${flags[@]}"
