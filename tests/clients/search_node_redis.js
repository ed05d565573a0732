// The search commands through the typed API of node-redis 6, in RESP2 and RESP3. The only argument is the server's port.

const assert = require("node:assert/strict");
const { createClient } = require("redis");

const PATIENCE_MS = 60_000;
const INDEX = "node-redis";
const PREFIX = "node-redis:book:";
const SUGGESTIONS = "node-redis:suggestions";
const BOOKS = [
  { title: "Running rivers", genre: "nature", year: 1990, place: [0, 0] },
  { title: "The quiet river", genre: "novel", year: 2005, place: [1, 0] },
  { title: "Mountain gardens", genre: "nature", year: 2020, place: [3, 4] },
];

const vector = (numbers) => Buffer.from(new Float32Array(numbers).buffer);
const numbersOf = (reply) => reply.documents.map(({ id }) => Number(id.slice(PREFIX.length)));

// The numbers of the books that match, oldest first.
async function find(client, query) {
  return numbersOf(await client.ft.search(INDEX, query, { SORTBY: "year", RETURN: ["title"] }));
}

async function create(client) {
  await client.ft.create(
    INDEX,
    {
      title: { type: "TEXT" },
      genre: { type: "TAG" },
      year: { type: "NUMERIC", SORTABLE: true },
      place: { type: "VECTOR", ALGORITHM: "HNSW", TYPE: "FLOAT32", DIM: 2, DISTANCE_METRIC: "L2" },
    },
    { ON: "HASH", PREFIX },
  );
  for (const [number, book] of BOOKS.entries()) {
    await client.hSet(PREFIX + number, { ...book, place: vector(book.place) });
  }
}

async function checkInfo(client) {
  const info = await client.ft.info(INDEX);
  assert.equal(info.index_name, INDEX);
  assert.equal(Number(info.num_docs), BOOKS.length);
  assert.equal(Number(info.hash_indexing_failures), 0);
  assert.deepEqual(info.index_definition.prefixes, [PREFIX]);
  assert.deepEqual(
    info.attributes.map(({ attribute, type }) => `${attribute} ${type}`),
    ["title TEXT", "genre TAG", "year NUMERIC", "place VECTOR"],
  );
}

async function checkSearch(client) {
  assert.deepEqual(await find(client, "river"), [0, 1]);
  assert.deepEqual(await find(client, "@genre:{nature}"), [0, 2]);
  assert.deepEqual(await find(client, "@genre:{nature} @year:[2000 +inf]"), [2]);

  const marked = await client.ft.search(INDEX, "quiet", {
    RETURN: ["title"],
    HIGHLIGHT: { FIELDS: "title", TAGS: { open: "[", close: "]" } },
  });
  assert.equal(marked.total, 1);
  assert.equal(marked.documents[0].value.title, "The [quiet] river");
}

async function checkNearest(client) {
  const nearest = await client.ft.search(INDEX, "*=>[KNN 2 @place $here AS distance]", {
    PARAMS: { here: vector([3, 3]) },
    SORTBY: "distance",
    RETURN: ["distance"],
    DIALECT: 2,
  });
  assert.deepEqual(numbersOf(nearest), [2, 1]);
  assert.deepEqual(nearest.documents.map(({ value }) => Number(value.distance)), [1, 13]);
}

// One row a page. The last page may be empty, and a cursor of 0 ends the reading.
async function checkCursor(client) {
  let page = await client.ft.aggregateWithCursor(INDEX, "*", {
    STEPS: [
      { type: "GROUPBY", properties: "@genre", REDUCE: { type: "COUNT", AS: "books" } },
      { type: "SORTBY", BY: "@genre" },
    ],
    COUNT: 1,
  });
  assert.equal(page.results.length, 1);
  const rows = [...page.results];
  for (let reads = 0; page.cursor !== 0; reads++) {
    assert.ok(reads < BOOKS.length, "the cursor does not end");
    page = await client.ft.cursorRead(INDEX, page.cursor, { COUNT: 1 });
    rows.push(...page.results);
  }
  assert.deepEqual(rows.map(({ genre, books }) => `${genre} ${books}`), ["nature 2", "novel 1"]);
}

async function checkProfile(client) {
  const search = await client.ft.profileSearch(INDEX, "*");
  assert.deepEqual(search.results, await client.ft.search(INDEX, "*"));
  const aggregate = await client.ft.profileAggregate(INDEX, "*", { LIMITED: true, LOAD: "@year" });
  assert.equal(aggregate.results.results.length, BOOKS.length);
  for (const { profile } of [search, aggregate]) assert.deepEqual([profile[0], profile[2]], ["Shards", "Coordinator"]);
}

async function checkSpelling(client) {
  const mistakes = await client.ft.spellCheck(INDEX, "quiat");
  assert.deepEqual(mistakes.map(({ term }) => term), ["quiat"]);
  assert.deepEqual(mistakes[0].suggestions.map(({ suggestion }) => suggestion), ["quiet"]);
}

// The book is written after the synonyms, so the check need not wait for a new scan of the keys.
async function checkSynonyms(client) {
  await client.ft.synUpdate(INDEX, "water", ["brook", "creek"]);
  assert.deepEqual({ ...(await client.ft.synDump(INDEX)) }, { brook: ["water"], creek: ["water"] });
  await client.hSet(PREFIX + BOOKS.length, { title: "A cold creek", year: 2024 });
  assert.deepEqual(await find(client, "brook"), [BOOKS.length]);
}

async function checkSuggestions(client) {
  assert.equal(await client.ft.sugAdd(SUGGESTIONS, "river", 1), 1);
  assert.equal(await client.ft.sugAdd(SUGGESTIONS, "rival", 5, { PAYLOAD: "foe" }), 2);
  assert.deepEqual(await client.ft.sugGet(SUGGESTIONS, "riv"), ["rival", "river"]);
  assert.deepEqual(await client.ft.sugGetWithPayloads(SUGGESTIONS, "riva"), [{ suggestion: "rival", payload: "foe" }]);
  assert.equal(await client.ft.sugDel(SUGGESTIONS, "rival"), 1);
  assert.equal(await client.ft.sugLen(SUGGESTIONS), 1);
  await client.del(SUGGESTIONS);
}

// Libraries tell a missing index from other failures by these texts.
async function checkDrop(client) {
  await client.ft.dropIndex(INDEX, { DD: true });
  assert.equal(await client.exists(PREFIX + 0), 0);
  await assert.rejects(client.ft.info(INDEX), { message: "Unknown index name" });
  await assert.rejects(client.ft.search(INDEX, "*"), { message: `${INDEX}: no such index` });
}

async function work(port) {
  const steps = [create, checkInfo, checkSearch, checkNearest, checkCursor, checkProfile, checkSpelling, checkSynonyms, checkSuggestions, checkDrop];
  for (const RESP of [2, 3]) {
    const client = createClient({ RESP, socket: { host: "127.0.0.1", port, reconnectStrategy: false } });
    await client.connect();
    for (const step of steps) await step(client);
    await client.close();
    console.log(`RESP${RESP}: ok`);
  }
}

function fail(error) {
  console.error(error);
  process.exit(1);
}

setTimeout(fail, PATIENCE_MS, "the server does not answer").unref();
work(Number(process.argv[2])).catch(fail);
