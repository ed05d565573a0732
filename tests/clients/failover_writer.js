// failover_writer.js (ioredis | bullmq) (sentinel | HOST:PORT) HOST...: a writer for tools/group-failovers, which ends it.
// With `sentinel`, the hosts are the Sentinels.
"use strict";

const net = require("node:net");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");
const Redis = require("ioredis");

const [library, way, ...hosts] = process.argv.slice(2);
const PAUSE_MS = 20;

// A name with several addresses leads to the first that answers. This is the default from node 20 on.
net.setDefaultAutoSelectFamily(true);
const retries = { retryStrategy: () => PAUSE_MS, sentinelRetryStrategy: () => PAUSE_MS, maxRetriesPerRequest: null };
const sentinels = hosts.map((host) => ({ host, port: 26379 }));
const [host, port] = way.split(":");
const connection = { ...retries, ...(port ? { host, port } : { sentinels, name: "mymaster" }) };
const ignore = () => {};

function writer() {
  if (library === "ioredis") {
    const redis = new Redis(connection).on("error", ignore);
    return (number) => redis.sadd("ioredis", number);
  }
  const stalls = { lockDuration: 1000, stalledInterval: 500, maxStalledCount: 100, runRetryDelay: PAUSE_MS };
  new Worker("jobs", async () => {}, { connection, concurrency: 4, ...stalls }).on("error", ignore);
  const queue = new Queue("jobs", { connection }).on("error", ignore);
  return (number) => queue.add("job", {}, { jobId: `job-${number}` });
}

async function main() {
  const write = writer();
  for (let number = 0; ; number++) {
    await write(number).then(() => console.log(Date.now() / 1000, number), ignore);
    await sleep(PAUSE_MS);
  }
}

main();
