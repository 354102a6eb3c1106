version: 2
workers:
- type: router
  realms:
  - name: realm1
    roles:
    - name: public
      permissions:
      - uri: "com.example.*"
        allow: {call: true, publish: true, subscribe: true}
        disclose: {caller: true, publisher: true}
      - uri: com.example.quiet.
        match: prefix
        allow: {call: true, publish: true}
      - uri: com.example.secret
        allow: {}
    - name: backend
      permissions:
      - uri: ""
        match: prefix
        allow: &all {call: yes, register: yes, publish: yes, subscribe: yes}
    - name: frontend
      permissions:
      - {uri: "com.example..status", match: wildcard, allow: {publish: true}}
  - name: shop
    roles:
    - name: public
      permissions:
      - {uri: shop., match: prefix, allow: *all}
    - name: frontend
      authorizer: com.example.authorize
  transports:
  - type: web
    endpoint: {type: tcp, port: 8080}
    paths:
      /: {type: static, directory: ../web}
      ws:
        type: websocket
        auth:
          anonymous: {type: static, role: public}
          ticket:
            type: static
            principals:
              backend: {ticket: "${BACKEND_TICKET}", role: backend}
              unset: {ticket: "${SIGNALBOX_TEST_UNSET}", role: backend}
              stray: {ticket: "stray ticket", role: missing}
          wampcra:
            type: static
            users:
              jo: {secret: EX1Y3Q9BMM2oGLxsGqDgFQ==, salt: salt123, iterations: 100, keylen: 16, role: frontend}
          scram:
            type: static
            principals:
              carol:
                role: frontend
                kdf: argon2id-13
                iterations: 20
                memory: 64
                salt: f0f1f2f3f4f5f6f7f8f9fafbfcfdfeff
                stored-key: 904b37d9e332669217b4bec4dbba099b2f6477bdd23f6a9ffe6093beec8aef34
                server-key: 6ae461080c1decb773da683d85bba51ce1c8a94264406e6b39486a6f83ba5fbc
          cryptosign:
            type: static
            principals:
              kim:
                role: frontend
                authorized_keys: [ea4a6c63e29c520abef5507b132ec5f9954776aebebe7b92421eea691446d22c]
          cookie: {}
  - type: rawsocket
    endpoint: {type: unix, path: backend.sock}
    auth:
      anonymous: {type: static, role: backend}
