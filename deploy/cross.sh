# shellcheck shell=bash disable=SC2034,SC2154 # it shares variables with its callers
# Prepares a build for the architecture in `machine`: `. deploy/cross.sh`, after deps.sh. For this machine's own, it leaves
# `target`, `emulator` and `binutils` (the prefix of these tools) empty.

target=
emulator=
binutils=
if [ "$machine" != "$(uname -m)" ]; then
    target=aarch64-unknown-linux-gnu
    emulator=qemu-aarch64-static
    binutils=aarch64-linux-gnu-
    # The libraries that the program needs, as on the machines where it will run.
    if ! dpkg-query --show libseccomp2:arm64 libc6-dev-arm64-cross >/dev/null 2>&1 || ! have $emulator || ! have aarch64-linux-gnu-gcc; then
        dpkg --add-architecture arm64
        install_packages gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user-static {libc6,libgcc-s1,libseccomp2}:arm64 >&2
    fi
    # Of libseccomp-dev, only one architecture can be installed.
    export LIBSECCOMP_LIB_PATH=$PWD/target/libseccomp-arm64
    mkdir -p "$LIBSECCOMP_LIB_PATH"
    ln -sf /usr/lib/aarch64-linux-gnu/libseccomp.so.2 "$LIBSECCOMP_LIB_PATH/libseccomp.so"
    export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_{GNU,MUSL}_LINKER=aarch64-linux-gnu-gcc
fi

# build PROFILE ARGUMENT…: runs cargo, and sets `programs` to the directory of its results.
build() {
    deps build >&2
    [ -d "$("${RUSTC:-rustc}" --print target-libdir ${target:+--target "$target"})" ] || rustup target add "$target" >&2
    cargo build --locked --profile "$@" ${target:+--target "$target"} >&2
    programs=${CARGO_TARGET_DIR:-target}${target:+/$target}/$1
}

# build_static PROFILE ARGUMENT…: as `build`, but links with musl, so that the program needs no library.
build_static() {
    local target=$machine-unknown-linux-musl
    have "$machine-linux-musl-gcc" || install_packages "musl-dev${emulator:+:arm64}" >&2
    build "$@"
}
