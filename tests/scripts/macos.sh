#!/usr/bin/env bash
# Compiles the client for macOS on Apple's processors, and prints its path. Nothing runs it: that needs a Mac.
# Rust's standard library for macOS comes from conda-forge, into target/cross, and so does Zig, which is the C compiler and
# the linker. Needs micromamba. The same directory has the standard library for `package.sh --arm64`:
#     PATH=$PWD/target/cross/bin:$PATH deploy/package.sh --arm64
set -euo pipefail
cd "$(dirname "$0")/../.."
. deploy/deps.sh
deps build

dir=$PWD/target/cross
[ -e "$dir/bin/zig" ] || micromamba create -y -q -p "$dir" -c conda-forge rust=1.100 rust-std-aarch64-apple-darwin=1.100 \
    rust-std-aarch64-unknown-linux-gnu=1.100 zig=0.15
# Zig names the target in its own way, and has its own copy of the system's library. Rust does not need iconv.
cat >"$dir/bin/macos-cc" <<'END'
#!/bin/sh
for word; do
    shift
    case $word in --target=* | -arch | arm64 | -liconv | -mmacosx-version-min=*) ;; *) set -- "$@" "$word" ;; esac
done
exec zig cc -target aarch64-macos "$@"
END
chmod +x "$dir/bin/macos-cc"
export PATH=$dir/bin:$PATH CARGO_TARGET_DIR=$PWD/target/macos CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_LINKER=/usr/bin/cc
export CC_aarch64_apple_darwin=macos-cc AR_aarch64_apple_darwin="zig ar" CARGO_TARGET_AARCH64_APPLE_DARWIN_LINKER=macos-cc
profile=${PROFILE:-release}
cargo build --locked --profile "$profile" --package shoal --bin shoal --no-default-features --target aarch64-apple-darwin >&2
echo "$CARGO_TARGET_DIR/aarch64-apple-darwin/$profile/shoal"
