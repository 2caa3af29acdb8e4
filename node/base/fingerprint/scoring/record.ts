// Provokes exceptions in Node.js libraries, and prints a line of JSON for each, as OpenTelemetry's SDK has recorded it.
// `run` starts the servers. Every connection goes to the loopback address.

import { readFileSync } from "node:fs";
import { Client as GrpcClient, credentials } from "@grpc/grpc-js";
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace";
import axios from "axios";
import { Redis } from "ioredis";
import Joi from "joi";
import knex from "knex";
import mysql from "mysql2/promise";
import pg from "pg";
import Stripe from "stripe";
import { z } from "zod";

const [POSTGRES, MYSQL, REDIS, HTTP, GRPC, CLOSED] = [0, 1, 2, 3, 4, 5].map((at) => Number(process.env.FIRST_PORT) + at);
const HOSTS = ["127.0.0.1", "::1"];
const API = `http://127.0.0.1:${HTTP}`;
const exporter = new InMemorySpanExporter();
const tracer = new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] }).getTracer("application");
let library = "";

async function provoke(cause: string, call: () => unknown): Promise<void> {
  try {
    await call();
  } catch (error) {
    const span = tracer.startSpan("step");
    span.recordException(error as Error);
    span.end();
    const recorded = exporter.getFinishedSpans().at(-1)?.events[0].attributes;
    return console.log(JSON.stringify({ library, cause, description: String(error), ...recorded }));
  }
  throw new Error(`${library} has thrown nothing for: ${cause}`);
}

async function cases(name: string): Promise<string[][]> {
  const text = await (await fetch(`${API}/cases/${name}`)).text();
  return text.split("\n").map((line) => line.split("\t"));
}

const VALUES = (await cases("values")).map(([, row]) => row.split("|"));

function authority(host: string, port: number): string {
  return host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`;
}

async function eachCase(name: string, call: (input: string) => unknown): Promise<void> {
  for (const [cause, input] of await cases(name)) {
    if (name === "api") await fetch(`${API}/arm/${input}`);
    await provoke(cause, () => call(input));
  }
}

async function eachClosedPort(connect: (host: string, port: number) => unknown): Promise<void> {
  for (const host of HOSTS) for (const port of [CLOSED, CLOSED + 1]) await provoke("refused", () => connect(host, port));
}

/** `get` follows redirects, throws for a status, and times out within a second. */
async function eachHttpFault(get: (url: string) => unknown): Promise<void> {
  await eachClosedPort((host, port) => get(`http://${authority(host, port)}/orders/${port}`));
  for (const fault of ["status/401", "status/404", "status/429", "status/502", "status/503", "drop", "slow", "loop"]) {
    for (const [at, host] of HOSTS.entries()) {
      await provoke(fault, () => get(`http://${authority(host, HTTP)}/${fault}/${VALUES[at][2]}`));
    }
  }
}

/** A valid order has a `customer` of up to 30 characters, and a positive `quantity`. */
async function eachInvalidOrder(validate: (order: object) => unknown): Promise<void> {
  for (const [name, number] of VALUES) {
    const orders = {
      "no customer": { quantity: Number(number) },
      "no quantity": { customer: name },
      "long customer": { customer: name.repeat(11), quantity: Number(number) },
      "quantity is no number": { customer: name, quantity: name },
      "negative quantity": { customer: name, quantity: -Number(number) },
    };
    for (const [cause, order] of Object.entries(orders)) await provoke(cause, () => validate(order));
  }
}

const LIBRARIES: Record<string, () => Promise<void>> = {
  async builtins() {
    for (const [name, number] of VALUES) {
      const order = JSON.parse(`{"customer": "${name}"}`);
      await provoke("no price", () => order.item.price);
      await provoke("no total", () => order.item.total);
      await provoke("no method", () => order.save());
      await provoke("not json", () => JSON.parse(`{"a": ${number}, ${name}}`));
      await provoke("not a url", () => new URL(name));
      await provoke("no file", () => readFileSync(`missing/${name}.txt`));
      await provoke("bad length", () => Buffer.alloc(-Number(number)));
    }
  },
  async axios() {
    await eachHttpFault((url) => axios.get(url, { timeout: 300, proxy: false }));
  },
  async pg() {
    const pool = new pg.Pool({ host: HOSTS[0], port: POSTGRES, user: "postgres" });
    await eachCase("postgres", (text) => pool.query(text));
    await eachClosedPort((host, port) => new pg.Client({ host, port }).connect());
    await pool.end();
  },
  async zod() {
    const schema = z.object({ customer: z.string().max(30), quantity: z.number().positive() });
    await eachInvalidOrder((order) => schema.parse(order));
  },
  async mysql2() {
    const connection = await mysql.createConnection({ host: HOSTS[0], port: MYSQL, user: "shop", database: "shop" });
    await eachCase("mysql", (text) => connection.query(text));
    await eachClosedPort((host, port) => mysql.createConnection({ host, port }));
    await connection.end();
  },
  async knex() {
    const database = knex({ client: "pg", connection: { host: HOSTS[0], port: POSTGRES, user: "postgres" } });
    await eachCase("postgres", (text) => database.raw(text));
    await database.destroy();
  },
  async ioredis() {
    const client = new Redis(REDIS, HOSTS[0]);
    await eachCase("redis", (text) => client.call(text.split("|")[0], ...text.split("|").slice(1)));
    client.disconnect();
  },
  async fetch() {
    const get = async (url: string) => {
      const answer = await fetch(url, { signal: AbortSignal.timeout(300) });
      throw new Error(`GET ${url} returned ${answer.status}: ${await answer.text()}`);
    };
    await eachHttpFault(get);
    await eachCase("api", () => get(`${API}/orders`));
  },
  async grpc() {
    const order = (host: string, port: number) => {
      const client = new GrpcClient(authority(host, port), credentials.createInsecure());
      const same = (bytes: Buffer) => bytes;
      const call = new Promise((_, reject) => client.makeUnaryRequest("/shop.Shop/Order", same, same, Buffer.of(), reject));
      return call.finally(() => client.close());
    };
    await eachCase("api", (at) => order(HOSTS[Number(at) % 2], GRPC));
    await eachClosedPort(order);
  },
  async stripe() {
    const stripe = new Stripe("test", { host: HOSTS[0], port: HTTP, protocol: "http", maxNetworkRetries: 0, telemetry: false });
    await eachCase("api", () => stripe.customers.list());
  },
  async joi() {
    const schema = Joi.object({ customer: Joi.string().max(30).required(), quantity: Joi.number().positive().required() });
    await eachInvalidOrder((order) => schema.validateAsync(order));
  },
};

for (const [name, record] of Object.entries(LIBRARIES)) {
  library = `node/${name}`;
  await record();
}
