# The demo adds this to sample.yaml: a monthly budget in dollars for each team. demoPolicy sets the other fields.
limits:
  budget:
    unit: usd
    key: identity.org
    limit: quota 25.00 per month

routes:
  teams:
    kind: openai
    path: /teams/v1
    limits: [ip, budget]
    llm: {reserve: strict}
