// MQTT.js behind the commands that clients.py describes.

'use strict';

const { once } = require('events');
const fs = require('fs');
const mqtt = require('mqtt');
const { serve, Inbox } = require('../pairs/adapter.js');

const connections = {};

serve({
  async connect({ id, url, version, authority, lasting, user, password, will }) {
    const client = mqtt.connect(url, {
      clientId: id,
      protocolVersion: version === '5' ? 5 : 4,
      clean: !lasting,
      properties: { sessionExpiryInterval: lasting ? 600 : 0, topicAliasMaximum: 4 },
      autoAssignTopicAlias: true,
      ca: fs.readFileSync(authority),
      reconnectPeriod: 0,
      ...(user && { username: user, password }),
      ...(will && { will: { topic: will, payload: 'gone', qos: 1 } }),
    });
    const inbox = new Inbox();
    connections[id] = { client, inbox };
    client.on('message', (topic, payload, { qos, retain, properties }) =>
      inbox.put([topic, payload.toString('latin1'), qos, retain, properties?.correlationData?.toString()]),
    );
    // Without a listener, the error of one connection would end the process.
    client.on('error', () => {});
    await once(client, 'connect');
  },
  async subscribe({ id, filter }) {
    await connections[id].client.subscribeAsync(filter, { qos: 2 });
  },
  async publish({ id, topic, payload, qos, retain, response_topic: responseTopic, correlation }) {
    const properties = responseTopic ? { responseTopic, correlationData: Buffer.from(correlation) } : {};
    await connections[id].client.publishAsync(topic, Buffer.from(payload, 'latin1'), { qos, retain, properties });
  },
  async receive({ id }) {
    const [event] = await connections[id].inbox.take(1);
    if (!event) throw new Error('nothing came');
    return event[0];
  },
  leave: ({ id }) => connections[id].client.endAsync(),
  drop: ({ id }) => connections[id].client.endAsync(true),
}).then(() => process.exit(0));
