limits:
  a: {limit: 1/s, key: &x path}
  b: {<<: *x, limit: !!str 2/s}
