limits:
  team: {unit: usd, limit: quota 20 per day}
