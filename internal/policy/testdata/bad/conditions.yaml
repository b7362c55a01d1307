limits:
  a: {limit: 1/s, when: 'identity.tier == '}
  b: {limit: 1/s, when: 'identity.teir == "x"'}
  c: {limit: 1/s, when: 'path'}
  d: {limit: 1/s, when: 'header["a"] == 1'}
  e: {limit: 1/s, when: 'method.matches("(")'}
  f: {limit: 1/s, when: ''}
  g: {limit: 1/s, when: 'now() > 5'}
