# What the commands of the cases can call. The hosts have the images, so no registry is asked.
# shellcheck shell=sh

shoal() { "$PROGRAM" "$@"; }

up() { shoal up --resolve-image never "$@"; }

# stack_deploy FILE
stack_deploy() { shoal stack deploy --resolve-image never -c "$1" "$CASE"; }

# service_create SERVICE ARGUMENT…
service_create() {
    name=${CASE}_$1
    shift
    shoal service create --no-resolve-image --name "$name" "$@"
}
