// Tests the server at the address in the first argument with the npm client etcd3.
// test_etcd_streams.py runs this script.
"use strict";

const assert = require("node:assert/strict");
const {on, once} = require("node:events");
const {Etcd3, EtcdLockFailedError} = require("etcd3");

const HANG_MS = 120000;
const TTL_S = 600;
const client = new Etcd3({hosts: process.argv[2]});

async function keys() {
    for (const name of ["a", "b", "c"]) await client.put(`keys/${name}`).value(name);
    assert.equal((await client.put("keys/a").value("new").getPrevious()).value.toString(), "a");
    assert.equal((await client.delete().key("keys/b")).deleted, "1");
    assert.deepEqual(await client.getAll().prefix("keys/").strings(), {"keys/a": "new", "keys/c": "c"});
    assert.deepEqual(await client.namespace("keys/").getAll().sort("Key", "Descend").keys(), ["c", "a"]);
}

async function transactions() {
    const create = () => client.if("count", "Create", "==", 0).then(client.put("count").value(1)).else(client.get("count")).commit();
    assert.equal((await create()).succeeded, true);
    assert.equal((await create()).responses[0].response_range.kvs[0].value.toString(), "1");
    const add = () => client.stm({retries: 10}).transact(async stm => stm.put("count").value(await stm.get("count").number() + 1));
    await Promise.all([add(), add(), add()]);
    assert.equal(await client.get("count").number(), 4);
}

async function leases() {
    const lease = client.lease(TTL_S);
    await lease.put("leased").value("1");
    assert.equal((await lease.keepaliveOnce()).TTL, String(TTL_S));
    assert.equal((await client.get("leased").exec()).kvs[0].lease, await lease.grant());
    await lease.revoke();
    assert.equal(await client.get("leased"), null);
}

async function locks() {
    const acquire = () => client.lock("lock").ttl(TTL_S).acquire();
    const lock = await acquire();
    await assert.rejects(acquire(), EtcdLockFailedError);
    await lock.release();
    await (await acquire()).release();
}

async function elections() {
    const election = client.election("election", TTL_S);
    const first = await election.campaign("first").wait();
    const second = election.campaign("second");
    const isElected = second.wait();
    const observer = await election.observe();
    const changes = on(observer, "change");
    assert.equal(observer.leader(), "first");
    await first.resign();
    await isElected;
    while (observer.leader() !== "second") await changes.next();
    await observer.cancel();
    await second.resign();
}

async function watchAcrossRestart() {
    const watcher = await client.watch().key("watched").create();
    const puts = on(watcher, "put");
    const next = async () => (await puts.next()).value[0].value.toString();
    await client.put("watched").value("before");
    assert.equal(await next(), "before");
    const isDisconnected = once(watcher, "disconnected");
    console.log("restart");
    await Promise.all([isDisconnected, once(process.stdin.resume(), "end")]);
    assert.equal(await next(), "after");
    await watcher.cancel();
}

async function main() {
    setTimeout(() => assert.fail("the script hangs"), HANG_MS);
    for (const step of [keys, transactions, leases, locks, elections, watchAcrossRestart]) await step();
    process.exit(0);
}

main();
