services:
  vpn: {image: wireguard, cap_add: [NET_ADMIN]}
  client:
    image: torrent
    network_mode: service:vpn  #~ 5: `network_mode` works differently
  debug:
    image: busybox
    pid: service:vpn
