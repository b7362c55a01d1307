limits:
  a: {limit: 1/s
