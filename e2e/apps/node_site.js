// SPDX-License-Identifier: Apache-2.0
// A pool of node-postgres whose writes notify, and a client that listens. /heard lists the notifications.
const http = require('http');
const { Client, Pool } = require('pg');

const insert = "insert into items (name) values ($1) returning id, pg_notify('items', name)";
const pool = new Pool({ max: 4 });
pool.on('error', (e) => console.log(`an idle connection has ended: ${e.message}`));
pool.on('connect', (client) => client.on('error', () => {})); // its query fails too
const heard = [];

const requests = {
  '/heard': async () => heard.join('\n'),
  '/read': async () => JSON.stringify((await pool.query('select * from items order by id desc limit 10')).rows),
  '/write': async (key) => void (await pool.query(insert, [key])),
  '/transaction': async (key) => {
    const client = await pool.connect();
    try {
      await client.query('begin');
      const { rows } = await client.query(insert, [key]);
      await client.query('update items set seen = true where id = $1', [rows[0].id]);
      await client.query('commit');
    } catch (e) {
      await client.query('rollback');
      throw e;
    } finally {
      client.release();
    }
  },
};

async function listen() {
  const client = new Client();
  client.on('notification', (n) => heard.push(n.payload));
  client.on('error', () => {}); // 'end' follows
  await client.connect();
  client.on('end', () => {
    console.log('the listener has ended');
    listen();
  });
  await client.query('listen items');
}

const server = http.createServer((request, response) => {
  const url = new URL(request.url, 'http://localhost');
  requests[url.pathname](url.searchParams.get('key')).then(
    (text) => response.end(text),
    (e) => response.writeHead(500).end(`${e.code}: ${e.message}`),
  );
});
listen().then(() => server.listen(8000));
