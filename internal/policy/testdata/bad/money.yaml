prices: {}
limits:
  sign: {unit: usd, limit: quota $20 per day}
  large: {unit: usd, limit: quota 100000000.01}
  bare: {unit: usd, limit: 20.00}
  queue: {unit: usd, limit: 1/m queue 5}
  weights: {unit: usd, limit: quota 20, weights: {default: {output: 4}}}
  good: {unit: usd, limit: quota 20}
routes:
  web: {limits: [good]}
  unchosen: {kind: openai, path: /a, limits: [good]}
  both: {kind: openai, path: /b, limits: [good], llm: {reserve: strict, reserve_at_most: 100}}
