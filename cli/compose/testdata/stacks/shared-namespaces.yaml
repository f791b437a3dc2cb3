services:
  vpn: {image: wireguard, cap_add: [NET_ADMIN]}
  client:
    image: torrent
    network_mode: service:vpn  #~ 5: `network_mode` works differently #~ 5: network_mode service:vpn is not supported: run both in one task with `shoal service create --sidecar`
  debug:
    image: busybox
    pid: service:vpn
