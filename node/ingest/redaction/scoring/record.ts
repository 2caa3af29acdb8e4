// Records the spans of one Node.js library, all of which are held out: record.ts LIBRARY FOLDER. The files are those of planted.py.
// Every connection goes to 127.0.0.1.

import { execFileSync } from "node:child_process";
import { createHash, generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { context, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import { registerInstrumentations } from "@opentelemetry/instrumentation";
import { ExpressInstrumentation } from "@opentelemetry/instrumentation-express";
import { HttpInstrumentation } from "@opentelemetry/instrumentation-http";
import { IORedisInstrumentation } from "@opentelemetry/instrumentation-ioredis";
import { KnexInstrumentation } from "@opentelemetry/instrumentation-knex";
import { PgInstrumentation } from "@opentelemetry/instrumentation-pg";
import { UndiciInstrumentation } from "@opentelemetry/instrumentation-undici";
import { ProtobufTraceSerializer } from "@opentelemetry/otlp-transformer";
import { detectResources, processDetector } from "@opentelemetry/resources";
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace";

// The instrumentations patch only modules that are loaded with `require`.
const require = createRequire(import.meta.url);
const [library, folder] = process.argv.slice(2);
const [POSTGRES, REDIS, HTTP] = [0, 1, 2].map((offset) => Number(process.env.FIRST_PORT) + offset);
const LOCAL = `http://127.0.0.1:${HTTP}`;

const secrets: string[] = [];
const markers: string[] = [];
let count = 0;

function text(length: number, encoding: "hex" | "base64" = "base64"): string {
  const digest = createHash("shake256", { outputLength: 2 * length }).update(`${library}${count++}`);
  return digest.digest(encoding).replaceAll(/\W/g, "").slice(0, length);
}

function noted(list: string[], value: string): string {
  list.push(value);
  return value;
}

const token = (length = 32) => noted(secrets, text(length));
const hex = (length = 40) => noted(secrets, text(length, "hex"));
const password = () => noted(secrets, text(40).replaceAll(/[^a-z]/g, "").slice(0, 9) + (count % 2 ? "" : "-2027"));
const marker = () => noted(markers, `m${text(11)}`);
const base64 = (value: object) => Buffer.from(JSON.stringify(value)).toString("base64url");
const jwt = () => `${base64({ alg: "RS256", kid: text(8) })}.${base64({ sub: text(8) })}.${token(86)}`;

const exporter = new InMemorySpanExporter();
const spanProcessors = [new SimpleSpanProcessor({ exporter })];
context.setGlobalContextManager(new AsyncLocalStorageContextManager());
trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors }));

/** A span of the application, which records any error. */
async function step(action: () => unknown): Promise<void> {
  const span = trace.getTracer("application").startSpan("step");
  try {
    await action();
  } catch (error) {
    span.recordException(error as Error);
  }
  span.end();
}

const libraries: Record<string, () => Promise<void>> = {
  async undici() {
    const headers = {
      authorization: `token ${"ghp"}_${token(36)}`,
      "dd-application-key": hex(),
      "x-honeycomb-team": token(22),
      "x-rapidapi-key": token(50),
      "x-hasura-admin-secret": password(),
      "x-hasura-role": marker(),
      "x-amz-content-sha256": text(64, "hex"),
      "x-cache-key": marker(),
    };
    const headersToSpanAttributes = { requestHeaders: Object.keys(headers) };
    registerInstrumentations({ instrumentations: [new UndiciInstrumentation({ headersToSpanAttributes })] });
    const http: typeof import("node:http") = require("node:http");
    await once(http.createServer((_, response) => response.end()).listen(HTTP, "127.0.0.1"), "listening");
    await fetch(LOCAL, { headers });
    for (const path of [
      `/api/v10/webhooks/112233445566778899/${token(68)}/messages/${marker()}`,
      `/bot555555555:${token(35)}/getUpdates?offset=${marker()}`,
      `/v1/spaces/${marker()}/messages?key=${"AI"}za${token(35)}&token=${token(43)}`,
      `/oauth/access_token?client_id=${marker()}&client_secret=${hex(32)}&code=${hex(20)}`,
      `/search?hapikey=${hex(32)}&after=${marker()}`,
      `/nft?tokenId=${marker()}&signature_method=HMAC-SHA1&passengers=2`,
    ]) {
      await fetch(LOCAL + path);
    }
    await step(() => fetch(`http://ada:${password()}@127.0.0.1:${HTTP}/${marker()}`));
  },

  async express() {
    const headers = {
      cookie: `connect.sid=s%3A${token()}; lang=en`,
      "x-amzn-oidc-accesstoken": jwt(),
      "x-amzn-oidc-identity": marker(),
      "x-pomerium-jwt-assertion": jwt(),
      "x-xsrf-token": token(),
      "stripe-signature": `t=1800000000,v1=${hex(64)}`,
      "content-type": "application/json",
    };
    const headersToSpanAttributes = { server: { requestHeaders: Object.keys(headers) } };
    const instrumentations = [new HttpInstrumentation({ headersToSpanAttributes }), new ExpressInstrumentation()];
    registerInstrumentations({ instrumentations });
    require("node:http");
    const express: typeof import("express") = require("express");
    const { inspect }: typeof import("node:util") = require("node:util");
    const app = express().use(express.json());
    app.post("/reset/:token", (request, response) => {
      const attributes = { "app.body": JSON.stringify(request.body), "app.inspected": inspect(request.body) };
      trace.getActiveSpan()?.setAttributes(attributes);
      response.end();
    });
    await once(app.listen(HTTP, "127.0.0.1"), "listening");
    const { privateKey } = generateKeyPairSync("ed25519");
    const pem = privateKey.export({ type: "pkcs8", format: "pem" }).toString();
    noted(secrets, pem.split("\n")[1]);
    for (const body of [
      JSON.stringify({ id: marker(), passwordConfirmation: password(), db: { pass: password() }, tokens: 17 }),
      JSON.stringify({ file: pem, stripe: `${"sk"}_live_${token(24)}`, publishable: marker(), passed: true }),
      JSON.stringify({ query: `mutation { login(name: "${marker()}", password: "${password()}") { token } }` }),
      '{"token": }',
    ]) {
      await fetch(`${LOCAL}/reset/${hex()}?otp=${noted(secrets, `8${count}4417`)}`, { method: "POST", headers, body });
    }
  },

  async knex() {
    const instrumentations = [new KnexInstrumentation(), new PgInstrumentation({ enhancedDatabaseReporting: true })];
    registerInstrumentations({ instrumentations });
    const { knex }: typeof import("knex") = require("knex");
    const database = knex({ client: "pg", connection: `postgres://postgres:${password()}@127.0.0.1:${POSTGRES}/postgres` });
    await database.schema.createTable("members", (table) => {
      for (const name of ["name", "password", "refresh_token", "api_secret"]) table.string(name);
    });
    for (const action of [
      () => database("members").insert({ name: marker(), password: password() }),
      () => database("members").where({ refresh_token: token() }).update({ api_secret: database.ref("password") }),
      () => database("members as a").join("members as b", "a.refresh_token", "b.api_secret").whereNull("a.password"),
      () => database("absent").where({ password: password(), name: marker() }),
      () => database.raw(`alter role ${marker()} password '${password()}'`),
      () => database.raw(`create user '${marker()}'@'%' identified with caching_sha2_password by '${password()}'`),
      () => database.raw(`insert into members (name, password) values ('${marker()}', '${password()}')`),
      () => database.raw(`update members set "password" = '${password()}' where name = '${marker()}'`),
    ]) {
      await step(action);
    }
  },

  async ioredis() {
    registerInstrumentations({ instrumentations: [new IORedisInstrumentation({ requireParentSpan: false })] });
    const { Redis }: typeof import("ioredis") = require("ioredis");
    const client = new Redis(REDIS, "127.0.0.1");
    for (const line of [
      `hello 2 auth ${marker()} ${password()}`,
      `auth ${password()}`,
      `config set requirepass ${password()} no-such-setting 1`,
      `acl setuser ${marker()} off >${password()}`,
      `set refresh_token:${marker()} ${token()}`,
      `get password-reset:${marker()}`,
      `sadd tokens ${marker()}`,
      `publish auth ${marker()}`,
    ]) {
      const [command, ...rest] = line.split(" ");
      await step(() => client.call(command, ...rest));
    }
  },

  async child_process() {
    for (const words of [
      ["--db-pass", password(), "--db-host", marker()],
      [`--clientSecret=${token()}`, "--token-ttl", "3600", "--secret-name", marker()],
      ["--auth-token", hex(), "--use-token", "--port", "3000"],
    ]) {
      process.argv.splice(2, Infinity, ...words);
      const resource = detectResources({ detectors: [processDetector] });
      new TracerProvider({ resource, spanProcessors }).getTracer("application").startSpan("main").end();
    }
    // `false` ignores its arguments, and the error quotes them.
    for (const words of [
      ["redis-cli", "-h", marker(), "-a", password(), "ping"],
      ["sshpass", "-p", password(), "ssh", "-p", "2222", marker()],
      ["keytool", "-list", "-storepass", password(), "-alias", marker()],
      ["git", "push", `https://x-access-token:${"ghs"}_${token(36)}@git.example/${marker()}`],
      ["mkdir", "-p", marker()],
    ]) {
      await step(() => execFileSync("false", words));
    }
  },
};

await libraries[library]();
// The spans of a server end after its answer.
await new Promise((resolve) => setTimeout(resolve, 300));
const request = ProtobufTraceSerializer.serializeRequest(exporter.getFinishedSpans()) ?? new Uint8Array();
const length = Buffer.alloc(4);
length.writeUInt32BE(request.length);
writeFileSync(`${folder}/${library}.otlp`, Buffer.concat([length, request]));
writeFileSync(`${folder}/${library}.json`, JSON.stringify({ secrets, markers }));
process.exit(0);
