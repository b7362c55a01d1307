prices: {file: prices.yaml}
limits:
  user: {unit: usd, key: identity.id, tiers: {free: quota 0.25 per day, default: 20/h burst 5.50}}
  team: {unit: usd, key: identity.org, limit: quota 5000 per month in Europe/Berlin, durability: async}
routes:
  chat: {kind: openai, limits: [user, team], llm: {reserve: slices, slice: 256}}
