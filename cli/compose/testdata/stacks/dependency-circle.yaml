services:
  a: {image: a, depends_on: {b: {condition: service_healthy}}}  #~ 3: the service a depends on itself: remove one `depends_on` of the cycle
  b: {image: b, depends_on: {a: {condition: service_healthy}}}  #~ 3: the service b depends on itself: remove one `depends_on` of the cycle
  c: {image: c, depends_on: [a]}
