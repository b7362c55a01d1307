limits:
  sms:   {key: identity.id, limit: sliding 3 per 1h}
  login: {key: [header.X-User, client.ip], limit: sliding 5 per 15m ban 15m to 1d, count: [401, 403], clear: [2xx]}
  paid:  {key: identity.id, limit: quota 10000 per month, count: [2xx]}
