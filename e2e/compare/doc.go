// Command compare measures Noria and its usual alternatives in the same run, on Linux:
//
//	go run . users    # a pod's cost for rate limits, next to Redis and Gubernator
//	go run . gateway  # the API gateway, next to other reverse proxies
//	go run . llm      # the LLM gateway, next to LiteLLM and a bare proxy
//
// docs/background/comparison.md has the results, and README.md the flags and the method. This is a
// separate module, so that users of Noria do not download the alternatives.
package main
