# env NORIA_LIMITS_USER_TIERS_PRU=1/s
# env NORIA_LIMITS_USER_TIERS_PRO=fast
# env NORIA_LIMITS_USER_KEY=client.ip,client.id
# env NORIA_LIMITS_OTHER_LIMIT=1/s
# env NORIA_LIMITS_A_B_LIMIT=1/s
# env NORIA_LIMTS_USER_SHADOW=true
# env NORIA_IPV6_BIT=3
# env NORIA_ROUTES_R_HELTH_PATH=/x
# env NORIA_IDENTITIES_JWT_LEEWAY=1s
# env NORIA_SERVICE_HOST=10.0.0.1
# env NORIA_LIMITS_PORT_80_TCP_ADDR=10.0.0.1
# env NORIA_SOMETHING_ELSE=1
# env NORIA_LIMITS_USER_SHADOW=
limits:
  user: {tiers: {free: 1/s, pro: 2/s}}
  a-b: {limit: 3/s}
  a_b: {limit: 4/s}
routes:
  r: {health: {path: /}}
