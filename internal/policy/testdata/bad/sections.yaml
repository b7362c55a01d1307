limts:
  a: {limit: 1/s}
route: {}
ipv6_bit: 3
