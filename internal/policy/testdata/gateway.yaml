limits:
  exports: {key: param.id, limit: 2/h}
routes:
  export:
    path: /users/{id}/export
    limits: [exports]
    upstreams: [http://api.internal:8000]
    all_addresses: true
    identity_headers: {X-Caller-Id: identity.id}
    rejection: {json: '{"error": "{{limit}}"}', html: "<p>Try again in {{retry_after}} s</p>"}
