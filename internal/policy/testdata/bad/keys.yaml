limits:
  a: {limit: 1/s, key: [client.pi, identity.tire, header., header.Host, "header.a b", const., id, "", identity.attributes., identity.team]}
