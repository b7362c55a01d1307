apiVersion: v2
name: noria
description: A distributed, peer-to-peer rate limiter and LLM gateway that needs no external datastore.
type: application
# "make chart" replaces both versions with the release tag.
version: 0.2.0
appVersion: "1.0.0"
kubeVersion: ">=1.27.0-0"
home: https://github.com/noriahq/noria
sources: [https://github.com/noriahq/noria]
keywords: [rate-limit, gateway, envoy]
