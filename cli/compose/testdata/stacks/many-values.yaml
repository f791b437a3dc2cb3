# Each port counts as a value.
services:
  a: {image: a, ports: [1-65000:1-65000/tcp, 1-65000:1-65000/udp]}
  b: {image: a, ports: [1-65000:1-65000/tcp, 1-65000:1-65000/udp]}  #~ 46: the files have more than 250000 values here
