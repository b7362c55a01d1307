routes:
  d: {path: /d, hosts: [x, "*.y"]}
  e: {path: /d/, hosts: ["*.y"]}
  f: {path: /d, hosts: ["*.y"], methods: [GET]}
  g: {path: /d, hosts: ["*.y"], methods: [PUT, GET]}
  h: {path: /h, hosts: [z, Z.]}
