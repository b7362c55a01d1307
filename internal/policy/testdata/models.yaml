models:
  gpt-4o: [gpt-4o, gpt-4o-20*]
  GPT: gpt-*
  sonnet: ["*claude*sonnet*", a*a]
  tie: "*-tie"
limits:
  plain: {unit: llm_tokens, limit: 100000/m}
  input: {unit: llm_tokens, limit: 100000/m, weights: {default: {output: 0}}}
  own:
    unit: llm_tokens
    limit: 100000/m
    weights:
      gpt-4o: {input: 1, cached: 2, cache_write: 3, cache_write_long: 4, input_audio: 5, output: 6, reasoning: 7, output_audio: 8, seconds: 9, images: 10, searches: 11}
routes:
  chat:
    kind: openai
    limits: [plain, input, own]
    llm:
      weights:
        default: {input: 2, output: 5, cache_write: 3}
        son*: {cache_write_long: 0, input_audio: 5, reasoning: 7, output_audio: 8, seconds: 0.5, images: 1000000000, searches: 11}
