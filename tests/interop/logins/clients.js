// Logins with Autobahn|JS or Wampy.js, as the argument says; see `Client` in run.py.

'use strict';

const fs = require('fs');
const { autobahn, patiently, SERIALIZERS } = require('../js/peers.js');
const { serve } = require('../pairs/adapter.js');

const keyPair = (seed) => autobahn.nacl.sign.keyPair.fromSeed(Buffer.from(seed, 'hex'));

// Deriving a key takes Autobahn|JS far longer than all the rest of a login.
const derived = new Map();

const autobahnJs = {
  signers: {
    wampcra(secret, { salt, iterations, keylen, challenge }) {
      if (!salt) return autobahn.auth_cra.sign(secret, challenge);
      const inputs = [secret, salt, iterations, keylen];
      if (!derived.has(`${inputs}`)) derived.set(`${inputs}`, autobahn.auth_cra.derive_key(...inputs));
      return autobahn.auth_cra.sign(derived.get(`${inputs}`), challenge);
    },
    cryptosign: (secret, extra) => autobahn.auth_cryptosign.sign_challenge(keyPair(secret), extra),
  },

  logIn({ url, serializer }, hello, sign) {
    const connection = new autobahn.Connection({
      ...hello,
      transports: [{ type: 'websocket', url, serializers: [SERIALIZERS[serializer]()] }],
      onchallenge: (_session, _method, extra) => sign(extra),
      max_retries: 0,
    });
    return new Promise((resolve, reject) => {
      connection.onclose = (_reason, details) => {
        resolve(details.reason || 'closed');
        return true;
      };
      connection.onopen = (session) =>
        session.call('wamp.session.get', [session.id]).then(resolve, reject).then(() => connection.close());
      connection.open();
    });
  },
};

const WAMPY_SERIALIZERS = { json: 'JsonSerializer', msgpack: 'MsgpackSerializer', cbor: 'CborSerializer' };

const wampyJs = {
  signers: {
    async wampcra(secret, extra) {
      // This module can only be imported, and `import` does not search NODE_PATH.
      const { sign } = await import(require.resolve('wampy/wampcra.js'));
      return sign(secret)('wampcra', extra);
    },
    cryptosign: (secret, extra) => require('wampy/cryptosign.js').sign(secret)('cryptosign', extra),
  },

  async logIn({ url, serializer, certificate, headers }, hello, sign) {
    const { Wampy } = require('wampy');
    const name = WAMPY_SERIALIZERS[serializer];
    const Serializer = require(`wampy/${name}.js`)[name];
    const files = Object.entries(certificate || {}).map(([option, path]) => [option, fs.readFileSync(path)]);
    class Socket extends require('ws') {
      constructor(address, protocols) {
        super(address, protocols, { ...Object.fromEntries(files), headers });
      }
    }
    const client = new Wampy(url, {
      // It refuses to name a method without a user.
      ...(hello.authid ? { ...hello, onChallenge: (_method, extra) => sign(extra) } : { realm: hello.realm }),
      ws: Socket,
      serializer: new Serializer(),
      autoReconnect: false,
    });
    try {
      await client.connect();
    } catch (error) {
      if (error.name === 'WebsocketError') return 'closed';
      if (error.name === 'AbortedError') return error.errorUri;
      throw error;
    }
    const { argsList } = await client.call('wamp.session.get', [client.getSessionId()]);
    await client.disconnect();
    return argsList[0];
  },
};

const library = { 'autobahn-js': autobahnJs, 'wampy.js': wampyJs }[process.argv[2]];
let proof;

serve({
  log_in({ realm, method, authid, secret, replay, ...transport }) {
    const hello = { realm, authid, authmethods: [method] };
    if (method === 'cryptosign') {
      hello.authextra = { pubkey: autobahn.auth_cryptosign.public_key(keyPair(secret)) };
    }
    const sign = (extra) => {
      if (!replay) proof = method in library.signers ? library.signers[method](secret, extra) : secret;
      return proof;
    };
    return patiently(library.logIn(transport, hello, sign), 'the login');
  },
}).then(() => process.exit(0));
