services:
  web:
    image: nginx
    environment:
      - HOME
      - SHELL=  #~ 9: the variable SHELL is empty
      - NOWHERE  #~ 9: the variable NOWHERE is not set: containers get it only if their image sets it; write NOWHERE=VALUE
