# What a client does on a machine until the file /tmp/stop exists: it creates networks, and services without tasks, and
# removes each a little later. The services' virtual IPs come from the network `pool`. Prints what was acknowledged.
# `power.sh` sends this to a shell, and sets `client`, which begins the names.
{
    number=0
    until [ -e /tmp/stop ]; do
        number=$((number + 1)) old=$((number - 4))
        if [ $((number % 2)) = 0 ]; then
            kind=network
            id=$(shoal network create -d overlay "$client-$number" </dev/null 2>/dev/null) || continue
        else
            kind=service
            id=$(shoal service create -d --name "$client-$number" --replicas 0 --network pool demo:1 </dev/null 2>/dev/null) ||
                continue
        fi
        echo "created $kind $client-$number $id"
        [ $old -gt 0 ] || continue
        echo "removing $kind $client-$old"
        shoal $kind rm "$client-$old" </dev/null >/dev/null 2>&1 && echo "removed $kind $client-$old"
    done
}
