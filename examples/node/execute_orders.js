// An executor in JavaScript: fills orders at the prices on `ticks`.
//
// It follows the contract in docs/guides/executing.md. At startup it rebuilds its state from its answers and `orders`, so it
// may be killed at any time. Run it with: npm ci && node execute_orders.js btc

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
const toText = (units) => {
  const digits = units.toString().padStart(PLACES + 1, "0");
  return `${digits.slice(0, -PLACES)}.${digits.slice(-PLACES)}`.replace(/\.?0+$/, "");
};

const LATENCY_MS = 100; // delay before an order can fill; by then its stop has been read
const LOT = toUnits("0.0001"); // smallest step of a quantity; a venue publishes it for each instrument
const TICK = toUnits("0.01"); // the same of a price
const started = Date.now();

const accepted = new Set();
const ended = new Set();
const open = new Map(); // orders that have not ended, each with its partition
const opened = new Map(); // fill price by order; stops and take-profits are set at a distance from it
const positions = new Map();
const lotsIn = new Map(); // by instrument: what each entry still holds, oldest first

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
  if (!accepted.has(order.id)) {
    if (hasPassed(order.place_by)) return say("OrderExpired", order, partition, "end"); // decided at another price
    await say("OrderAccepted", order, partition, "accepted");
  }
  open.set(order.id, [order, partition]);
}

function distanceOf(order) {
  if (order.trigger_distance) return toUnits(order.trigger_distance);
  const exact = (opened.get(order.protects) * toUnits(order.trigger_pct)) / toUnits("100");
  const ticks = (exact + TICK / 2n - 1n + ((exact / TICK) % 2n)) / TICK; // half to even
  return (ticks || 1n) * TICK;
}

function isReached(order, price) {
  if (order.order_type === "market") return true;
  const waitsAbove = (order.order_type === "stop") === (order.side === "buy");
  const fixed = order.trigger_price ?? order.limit_price;
  const level = fixed ? toUnits(fixed) : opened.get(order.protects) + distanceOf(order) * (waitsAbove ? 1n : -1n);
  return waitsAbove ? price >= level : price <= level;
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
    const room = (toUnits(amount) * 10n ** BigInt(PLACES)) / price - used;
    const quantity = room > 0n ? room - (room % LOT) : 0n;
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

async function take(event, partition) {
  if (event.type === "TradeTicked" || event.type === "QuoteTicked") {
    const at = event.observed_at / 1e6;
    if (at < started) return;
    for (const [order, where] of [...open.values()]) {
      if (order.instrument !== event.key || at < order.observed_at / 1e6 + LATENCY_MS) continue;
      if (event.observed_at < (order.place_from ?? 0)) continue;
      const price = event.price ?? (order.side === "buy" ? event.ask : event.bid);
      if (hasPassed(order.expires_at)) await say("OrderExpired", order, where, "end");
      else await meet(order, where, toUnits(price.toFixed(8)));
    }
  } else if (event.book !== book) {
    return;
  } else if (event.type === "BookChanged" && Object.keys(JSON.parse(event.settings).accounts ?? {}).length) {
    console.error(`execute_orders.js invents fills, and ${book} has a real account; name a paper book`);
    process.exit(1);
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
  });

// Anyone who writes to a topic chooses its bytes, so report a bad record and go on. Errors of Kafka end the program.
async function read({ topic: name, partition, message }, handle) {
  try {
    await handle(JSON.parse(message.value), partition);
  } catch (error) {
    if (![SyntaxError, TypeError, RangeError].some((kind) => error instanceof kind)) throw error;
    console.error(`execute_orders.js: skipped the record at ${name}/${partition}/${message.offset}: ${error.name}`);
  }
}

async function readBack(name, handle) {
  const admin = kafka.admin();
  await admin.connect();
  const left = new Map();
  for (const { partition, low, high } of await admin.fetchTopicOffsets(topic(name))) {
    if (high !== low) left.set(partition, BigInt(high));
  }
  await admin.disconnect();
  if (!left.size) return;
  const consumer = reader();
  await consumer.connect();
  await consumer.subscribe({ topic: topic(name), fromBeginning: true });
  await new Promise((resolve, reject) => {
    consumer.on(consumer.events.CRASH, ({ payload }) => reject(payload.error));
    consumer.run({
      eachMessage: async (record) => {
        const { partition, message } = record;
        await read(record, handle);
        if (BigInt(message.offset) + 1n >= left.get(partition)) left.delete(partition);
        if (!left.size) resolve();
      },
    });
  });
  await consumer.disconnect();
}

async function main() {
  await producer.connect();
  await readBack("books", take);
  await readBack(FILLS, remember);
  const consumer = reader();
  await consumer.connect();
  await consumer.subscribe({ topics: ["books", "orders", "ticks"].map(topic), fromBeginning: true });
  consumer.on(consumer.events.CRASH, () => process.exit(1)); // the supervisor restarts it
  await consumer.run({ eachMessage: (record) => read(record, take) });
}

main().catch((error) => {
  console.error(`execute_orders.js: ${error.message}`);
  process.exit(1);
});
