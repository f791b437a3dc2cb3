# Images of real applications, and Debian's registry to serve them: `. tests/scripts/vm/registry.sh`, after deps.sh. The caller
# sets `repo`. Podman builds the images from tests/scripts/vm/images once, into VM_CACHE, on a base that mmdebstrap makes.

applications="postgres redis nginx"
images=${VM_CACHE:-$repo/target/vm}/images-$(cat "$repo"/tests/scripts/vm/images/* | cksum | cut -d' ' -f1)

# Needs Debian's packages, so call it outside of the machines' network.
build_images() (
    [ ! -e "$images" ] || return 0
    set -e
    echo "registry: building $applications into $images" >&2
    have mmdebstrap || install_packages mmdebstrap
    new=$(mktemp -d)
    trap 'rm -rf "$new"' EXIT
    # Podman leaves mounts in its store.
    podman=(unshare --mount podman --root "$new/store" --runroot "$new/run" --tmpdir "$new/tmp" --storage-driver overlay
        --cgroup-manager cgroupfs --events-backend none)
    mmdebstrap --quiet --variant=apt --aptopt='APT::Install-Recommends "false"' \
        --dpkgopt='path-exclude=/usr/share/'{doc,info,locale,man/man?}'/*' bookworm "$new/debian.tar"
    "${podman[@]}" import --quiet --change 'ENV DEBIAN_FRONTEND=noninteractive' \
        --change 'ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin' "$new/debian.tar" localhost/debian >/dev/null
    for name in $applications; do
        "${podman[@]}" build --quiet --layers --pull-never --format docker --isolation chroot --tag "localhost/$name" \
            --file "$repo/tests/scripts/vm/images/$name.Containerfile" "$repo/tests/scripts/vm/images" >/dev/null
        "${podman[@]}" push --quiet "localhost/$name" "oci:$new/images:$name"
    done
    mkdir -p "$(dirname "$images")"
    mv "$new/images" "$images"
)

# start_registry IP DIR: serves the images as IP:5000/NAME:1, to the user `ops`. Sets `registry` and `password`. Its
# certificate, DIR/registry.crt, is self-signed.
start_registry() {
    local dir=$2 name
    registry=$1:5000 password=$(openssl rand -hex 8)
    mkdir "$dir" "$dir/trusted"
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=registry -addext "subjectAltName=IP:$1" \
        -keyout "$dir/registry.key" -out "$dir/registry.crt" 2>/dev/null || return
    cp "$dir/registry.crt" "$dir/trusted"
    htpasswd -Bbn ops "$password" >"$dir/users"
    cat >"$dir/config.yml" <<CONFIG
version: 0.1
storage: { filesystem: { rootdirectory: $dir/data } }
http: { addr: "$registry", tls: { certificate: $dir/registry.crt, key: $dir/registry.key } }
auth: { htpasswd: { realm: registry, path: $dir/users } }
CONFIG
    docker-registry serve "$dir/config.yml" >"$dir/log" 2>&1 &
    within 10 curl -sS --noproxy '*' --cacert "$dir/registry.crt" "https://$registry/v2/" >/dev/null || return
    for name in $applications; do
        skopeo copy --quiet --dest-cert-dir "$dir/trusted" --dest-creds "ops:$password" "oci:$images:$name" \
            "docker://$registry/$name:1" || return
    done
}
