limits:
  a: {limit: 1/s}
  a: {limit: 2/s}
