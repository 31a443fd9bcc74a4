# SPDX-License-Identifier: Apache-2.0
# The pool of asyncpg, which prepares each statement and resets each connection that it takes back.
import asyncpg
from aiohttp import web

INSERT = "insert into items (name) values ($1) returning id"


async def read(pool, _key):
    await pool.fetch("select * from items order by id desc limit 10")


async def write(pool, key):
    await pool.execute(INSERT, key)


async def transaction(pool, key):
    async with pool.acquire() as conn, conn.transaction():
        item = await conn.fetchval(INSERT, key)
        await conn.execute("update items set seen = true where id = $1", item)


async def site():
    pool = await asyncpg.create_pool(min_size=4, max_size=4)
    requests = {f.__name__: f for f in (read, write, transaction)}

    async def handle(request):
        try:
            await requests[request.match_info["name"]](pool, request.query.get("key"))
        except Exception as e:
            return web.Response(status=500, text=repr(e))
        return web.Response()

    app = web.Application()
    app.router.add_route("*", "/{name}", handle)
    return app


web.run_app(site(), port=8000)
