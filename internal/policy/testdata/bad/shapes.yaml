limits:
  - name: a
    limit: 1/s
routes: many
