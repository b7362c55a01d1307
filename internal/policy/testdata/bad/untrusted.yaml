identities:
  keys: {header: X-Key}
  jwt: {issuer: me}
  header: {id: X-User}
