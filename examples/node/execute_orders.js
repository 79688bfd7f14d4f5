// An executor in JavaScript: fills orders at the prices on `ticks` and `bars`.
//
// It follows the contract in docs/integrate.md. At startup it rebuilds its state from its answers and `orders`, so it
// may be killed at any time. Run it with: npm ci && node execute_orders.js btc

const { setTimeout: sleep } = require("node:timers/promises");
const { Kafka, logLevel } = require("kafkajs");

const book = process.argv[2];
if (!book) {
  console.error("execute_orders.js BOOK: the book's name");
  process.exit(2);
}
const namespace = process.env.QUORUM_KAFKA_NAMESPACE ?? "";
const brokers = (process.env.QUORUM_KAFKA_BOOTSTRAP ?? "127.0.0.1:9092").split(",");
const kafka = new Kafka({ clientId: "execute-orders", brokers, logLevel: logLevel.ERROR });
const producer = kafka.producer();
const topic = (name) => namespace + name;
const FILLS = "paper-fills"; // these fills are invented; those of a real account go to "fills"

// Quantities are decimal strings. Floats would round them, so they are held as BigInt in units of 1e-18.
const PLACES = 18;
const toUnits = (text) => {
  const [, sign, whole, part = "", down = "0"] = /^(-?)(\d+)(?:\.(\d+))?(?:E-(\d+))?$/.exec(text);
  const digits = whole + part;
  const zeros = PLACES - part.length - Number(down);
  if (zeros < 0) throw new RangeError(`${text} has more than ${PLACES} places`);
  return BigInt(sign + digits) * 10n ** BigInt(zeros);
};
const toPrice = (number) => toUnits(number.toFixed(8));
const toText = (units) => {
  const digits = units.toString().padStart(PLACES + 1, "0");
  return `${digits.slice(0, -PLACES)}.${digits.slice(-PLACES)}`.replace(/\.?0+$/, "");
};

const LATENCY_MS = 100; // delay before an order can fill; by then its stop has been read
const PRICES = ["ticks", "bars"];
const TAIL = 1000; // at startup, the last prices are looked for in so many records of each partition
// Smallest steps of a quantity and of a price, and the size of a contract, unless the book states them.
const LISTING = { lot_size: "0.0001", tick_size: "0.01", multiplier: "1" };
const ONE = toUnits("1");

const listings = new Map();
const prices = new Map(); // the newest trade, quote or bar, by instrument
const accepted = new Set();
const ended = new Set();
const open = new Map(); // orders that have not ended, each with its partition
const opened = new Map(); // fill price by order; stops and take-profits are set at a distance from it
const positions = new Map();
const lotsIn = new Map(); // by instrument: what each entry still holds, oldest first

const listed = (order, what) => toUnits(listings.get(order.instrument)?.[what] ?? LISTING[what]);
const waitsAbove = (order) => (order.order_type === "stop") === (order.side === "buy");
const isMalformed = (error) => [SyntaxError, TypeError, RangeError].some((kind) => error instanceof kind);
const least = (a, b) => (a < b ? a : b);
const heldOn = (side, instrument) => (positions.get(instrument) ?? 0n) * (side === "buy" ? 1n : -1n);

// What a fill closes comes out of its own entry, or else out of the oldest ones.
function bookFill(fill) {
  let quantity = toUnits(fill.quantity);
  const closes = heldOn(fill.side, fill.key) < 0n;
  const lots = lotsIn.get(fill.key) ?? new Map();
  positions.set(fill.key, heldOn("buy", fill.key) + (fill.side === "buy" ? quantity : -quantity));
  opened.set(fill.order, toUnits(fill.price));
  while (closes && quantity && lots.size) {
    const entry = lots.has(fill.cause) ? fill.cause : lots.keys().next().value;
    const taken = least(quantity, lots.get(entry));
    quantity -= taken;
    lots.set(entry, lots.get(entry) - taken);
    if (!lots.get(entry)) lots.delete(entry);
  }
  if (quantity) lots.set(fill.order, quantity);
  lotsIn.set(fill.key, lots);
}

function remember(event) {
  if (event.book !== book) return;
  if (event.type === "OrderAccepted") accepted.add(event.order);
  if (event.type === "OrderFilled") bookFill(event);
  const isWhole = event.type === "OrderFilled" && toUnits(event.leaves_quantity) === 0n;
  if (isWhole || ["OrderRejected", "OrderCanceled", "OrderExpired"].includes(event.type)) {
    ended.add(event.order);
    open.delete(event.order);
  }
}

// The same answer always has the same id, so a repeated answer counts once.
async function say(type, order, partition, what, fields = {}) {
  const event = { type, id: `${order.id}/${what}`, key: order.instrument, book, order: order.id, ...fields };
  // A Number cannot hold a nanosecond timestamp exactly, so the times are inserted as text.
  const now = `${BigInt(Date.now()) * 1_000_000n}`;
  const value = `${JSON.stringify(event).slice(0, -1)},"occurred_at":${now},"observed_at":${now}}`;
  // Use the partition of the book's orders, so that all answers stay in order.
  await producer.send({ topic: topic(FILLS), messages: [{ key: book, value, partition }] });
  remember(event);
}

const hasPassed = (time) => time > 0 && Date.now() > time / 1e6; // false if the time is not set

async function place(order, partition) {
  order.activeAt = Math.max(order.observed_at + LATENCY_MS * 1e6, order.place_from ?? 0);
  if (!accepted.has(order.id)) {
    if (hasPassed(order.place_by)) return say("OrderExpired", order, partition, "end"); // decided at another price
    await say("OrderAccepted", order, partition, "accepted");
  }
  open.set(order.id, [order, partition]);
}

function distanceOf(order) {
  if (order.trigger_distance) return toUnits(order.trigger_distance);
  const exact = (opened.get(order.protects) * toUnits(order.trigger_pct)) / toUnits("100");
  const tick = listed(order, "tick_size");
  const ticks = (2n * exact + tick - 1n + ((exact / tick) % 2n)) / (2n * tick); // half to even
  return (ticks || 1n) * tick;
}

// Returns the price for which an order waits; null for a market order, or if its entry has not filled.
function levelOf(order) {
  const fixed = order.trigger_price ?? order.limit_price;
  if (fixed) return toUnits(fixed);
  if (!opened.has(order.protects)) return null;
  return opened.get(order.protects) + distanceOf(order) * (waitsAbove(order) ? 1n : -1n);
}

function isReached(order, price) {
  const level = levelOf(order);
  if (level === null) return order.order_type === "market";
  return waitsAbove(order) ? price >= level : price <= level;
}

// Returns the maximum quantity that an order may fill at a price, and the reason for the limit.
function most(order, price) {
  const held = heldOn(order.side, order.instrument);
  if (order.reduce_only) return [held < 0n ? -held : 0n, "no position left to close"];
  for (const [stop] of open.values()) {
    const isItsStop = stop.protects === order.id && stop.order_type === "stop";
    if (isItsStop && stop.trigger_price && isReached(stop, price)) {
      return [0n, "the price has passed its stop or take-profit"];
    }
  }
  let most = [toUnits(order.quantity), ""];
  const keepWithin = (amount, used, reason) => {
    const room = (toUnits(amount) * ONE * ONE) / (price * listed(order, "multiplier")) - used;
    const quantity = room > 0n ? room - (room % listed(order, "lot_size")) : 0n;
    if (quantity < most[0]) most = [quantity, reason];
  };
  if (order.max_notional) keepWithin(order.max_notional, held > 0n ? held : 0n, "more would be worth more than max_notional");
  if (order.max_cost) keepWithin(order.max_cost, 0n, "the cash pays for no more");
  return most;
}

// Fills as much of an order as it may trade at a price, once, and cancels the rest. This is where a venue would be.
async function meet(order, partition, price) {
  if (order.post_only && !opened.has(order.id) && isReached(order, price)) {
    return say("OrderRejected", order, partition, "end", { reason: "post-only, but its first price would fill it" });
  }
  order.post_only = false; // from now on it rests
  const wanted = toUnits(order.quantity);
  const own = order.protects ? lotsIn.get(order.instrument)?.get(order.protects) : wanted;
  if (!own || !isReached(order, price)) return;
  if (order.order_type === "stop" && order.role === "entry") {
    if (heldOn(order.side, order.instrument) < 0n) {
      return say("OrderCanceled", order, partition, "end", { reason: "the book holds the other side" });
    }
    Object.assign(order, { order_type: order.limit_price ? "limit" : "market", trigger_price: null });
    return meet(order, partition, price);
  }
  const [allowed, reason] = opened.has(order.id) ? [0n, "canceled after a restart"] : most(order, price);
  const filled = least(allowed, own);
  if (filled > 0n) {
    await say("OrderFilled", order, partition, "fill", {
      cause: order.protects || order.id,
      side: order.side,
      quantity: toText(filled),
      price: toText(price),
      fee: "0",
      leaves_quantity: toText(wanted - filled),
    });
  }
  // The desk cancels the rest of a stop or take-profit.
  if (filled < wanted && !order.protects) await say("OrderCanceled", order, partition, "end", { reason });
}

// Returns the price of a trade or a bar, or the ask for a buyer and the bid for a seller.
function priceOf(event, side) {
  const fields = { TradeTicked: "price", BarClosed: "close", QuoteTicked: side === "buy" ? "ask" : "bid" };
  const price = toPrice(event[fields[event.type]]);
  if (price <= 0n) throw new RangeError("Quorum would not book a fill at this price");
  return price;
}

// Keeps a trade, a quote or a bar, and returns true, unless it is older than the instrument's last one.
function rememberPrice(event) {
  for (const side of ["buy", "sell"]) priceOf(event, side); // a bad one throws here, and is not kept
  event.occurred_at = Math.min(event.occurred_at, Date.now() * 1e6);
  const isNewest = event.occurred_at >= (prices.get(event.key)?.occurred_at ?? 0);
  if (isNewest) prices.set(event.key, event);
  return isNewest;
}

// Returns an order's level if it lies within a bar.
function touchedLevel(order, event) {
  const level = levelOf(order);
  if (event.type !== "BarClosed" || level === null) return null;
  // The high and the low may be older than an order that arrived after the first tenth of the bar.
  const hasWaited = order.activeAt <= event.occurred_at - 0.9 * event.interval_ns;
  return hasWaited && toPrice(event.low) <= level && level <= toPrice(event.high) ? level : null;
}

// Matches the open orders against a new price. An order whose level a bar has touched trades at that level.
async function onPrice(event) {
  if (!rememberPrice(event)) return;
  for (const [order, partition] of [...open.values()]) {
    if (order.instrument !== event.key || event.occurred_at < order.activeAt || hasPassed(order.expires_at)) continue;
    await meet(order, partition, touchedLevel(order, event) ?? priceOf(event, order.side));
  }
}

// Expires orders, and matches market orders against the last price, because the next one may be a whole bar away.
async function onTimer() {
  for (const [order, partition] of [...open.values()]) {
    const last = prices.get(order.instrument);
    if (hasPassed(order.expires_at)) await say("OrderExpired", order, partition, "end");
    else if (last && order.order_type === "market" && hasPassed(order.activeAt)) {
      await meet(order, partition, priceOf(last, order.side)).catch((error) => {
        if (!isMalformed(error)) throw error;
        return say("OrderCanceled", order, partition, "end", { reason: "the order is malformed" });
      });
    }
  }
}

function configure(settings) {
  if (Object.keys(settings.accounts ?? {}).length) {
    console.error(`execute_orders.js invents fills, and ${book} has a real account; name a paper book`);
    process.exit(1);
  }
  for (const each of settings.instruments) listings.set(each.id, each);
}

async function take(event, partition) {
  if (event.book !== book) return;
  if (event.type === "BookChanged") {
    configure(JSON.parse(event.settings));
  } else if (event.type === "OrderRequested" && !ended.has(event.id) && !open.has(event.id)) {
    await place(event, partition);
  } else if (event.type === "CancelRequested" && open.has(event.order)) {
    await say("OrderCanceled", ...open.get(event.order), "end", { reason: event.reason });
  }
}

// Use a new consumer group at every start and commit no offsets: the answers record what has been done.
const reader = () =>
  kafka.consumer({
    groupId: `${namespace}execute-orders-${process.pid}-${Date.now()}`,
    metadataMaxAge: 5000, // by default, it would find added partitions only after five minutes
    maxWaitTimeInMs: 100, // a consumer takes this long to disconnect
  });

// Anyone who writes to a topic chooses its bytes, so report a bad record and go on. Errors of Kafka end the program.
async function read({ topic: name, partition, message }, handle) {
  try {
    await handle(JSON.parse(message.value), partition);
  } catch (error) {
    if (!isMalformed(error)) throw error;
    console.error(`execute_orders.js: skipped the record at ${name}/${partition}/${message.offset}: ${error.name}`);
  }
}

// Handles the existing events of a topic, and returns the offsets to continue from.
async function readBack(name, handle) {
  const admin = kafka.admin();
  await admin.connect();
  const offsets = await admin.fetchTopicOffsets(topic(name));
  await admin.disconnect();
  const left = new Map(offsets.filter(({ low, high }) => low !== high).map(({ partition, high }) => [partition, high]));
  if (!left.size) return offsets;
  const consumer = reader();
  await consumer.connect();
  await consumer.subscribe({ topic: topic(name), fromBeginning: true });
  await new Promise((resolve, reject) => {
    consumer.on(consumer.events.CRASH, ({ payload }) => reject(payload.error));
    // Count batches, not events: a partition may end with the marker of a transaction, which is never delivered.
    consumer.on(consumer.events.END_BATCH_PROCESS, ({ payload: { partition, lastOffset } }) => {
      if (Number(lastOffset) + 1 >= Number(left.get(partition))) left.delete(partition);
      if (!left.size) resolve();
    });
    consumer.run({ autoCommit: false, eachMessage: (record) => read(record, handle) });
    for (const { partition, low, high } of PRICES.includes(name) ? offsets : []) {
      consumer.seek({ topic: topic(name), partition, offset: `${Math.max(low, high - TAIL)}` });
    }
  });
  await consumer.disconnect();
  return offsets;
}

async function main() {
  await producer.connect();
  const starts = { books: await readBack("books", take) };
  await readBack(FILLS, remember);
  starts.orders = await readBack("orders", take); // with their cancels, before any price can fill them
  for (const name of PRICES) starts[name] = await readBack(name, rememberPrice);
  const consumer = reader();
  await consumer.connect();
  await consumer.subscribe({ topics: Object.keys(starts).map(topic), fromBeginning: true });
  consumer.on(consumer.events.CRASH, () => process.exit(1)); // the supervisor restarts it
  const isPrice = (record) => PRICES.map(topic).includes(record.topic);
  let turn = Promise.resolve(); // records and the timer take turns, so that no order is matched twice
  const inTurn = (work) => (turn = turn.then(work));
  const running = consumer.run({
    autoCommit: false,
    eachMessage: (record) => inTurn(() => read(record, isPrice(record) ? onPrice : take)),
  });
  for (const [name, offsets] of Object.entries(starts)) {
    for (const { partition, high } of offsets) consumer.seek({ topic: topic(name), partition, offset: high });
  }
  await running;
  for (;;) {
    await sleep(50);
    await inTurn(onTimer);
  }
}

main().catch((error) => {
  console.error(`execute_orders.js: ${error.message}`);
  process.exit(1);
});
