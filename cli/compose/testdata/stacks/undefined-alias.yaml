x-common: &common {restart: always}
services:
  web:
    <<: *commom  #~ 9: there is no anchor `commom`: define it with `&commom` further up in this file
