routes:
  scripts:
    cors: [app.example.com, "https://app.example.com/", "https://*.example.com", "null"]
    kind: openai
    llm: {reserve_at_most: 0}
