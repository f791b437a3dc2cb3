# Version 2 has other keys, but no other meaning for those that are left.
version: "2.4"
services:
  web:
    image: nginx
    cpu_shares: 73
    volumes_from: [data]  #~ 5: `volumes_from` is not supported: name the volumes under `volumes`
    mem_swappiness: 0  #~ 5: `mem_swappiness` has no effect: the hosts' settings apply
