/**
 * The volume routes of the admin port (docs/http-api.md). Any node answers all of them.
 * Requests and answers are JSON objects; an unknown field or a wrong type is refused.
 */

import { EngineError } from "../../base/errors.ts";
import { promised, type Task } from "../../host/task.ts";
import { type JsonBody, readJsonBody } from "../../http/json-body.ts";
import {
  type HttpAnswer,
  type HttpRequest,
  jsonAnswer,
  methodRefused,
  NO_STORE,
  splitTarget,
} from "../../http/types.ts";
import { PLAIN_WRITE, type WriteRoute } from "../../http/writes.ts";
import { commandOwner } from "../asking.ts";
import {
  cloneSnapshot,
  deleteSnapshot,
  listSnapshots,
  rollBack,
  takeSnapshot,
} from "../layers/operator.ts";
import { changedRanges, readBytes, TRANSFER_BYTES_MAX, writeBytes } from "../layers/transfer.ts";
import type { VolumeDraft } from "../map.ts";
import type { VolumeNode } from "../node.ts";
import {
  createVolume,
  deleteVolume,
  editVolume,
  listVolumes,
  recoverVolume,
  volumeStatus,
} from "../operator.ts";

export const VOLUMES_PATH = "/volumes";
const HOST = /^[\w.:%-]{1,128}$/;
const DEFAULT_MS = 10_000;
/** Below the time after which the HTTP server gives up on an answer. */
const TIMEOUT_MS_MAX = 30_000;

type Asked = {
  readonly node: VolumeNode;
  readonly name: string;
  readonly snapshot: string;
  readonly body: JsonBody;
  readonly query: URLSearchParams;
  /** The body of a PUT. */
  readonly data: Uint8Array;
  readonly timeoutMs: number;
};
/** Bytes are answered as they are. */
type Route = (asked: Asked) => Task<object>;

/** By the path after `/volumes`, with `NAME` for the volume and `SNAPSHOT` for a snapshot, and by method. */
const routes = new Map<string, Readonly<Record<string, Route>>>([
  ["", { GET: list, POST: create }],
  [
    "/NAME",
    {
      GET: ({ node, name, timeoutMs }) => volumeStatus(node, name, timeoutMs),
      DELETE: ({ node, name, query, timeoutMs }) =>
        deleteVolume(node, name, timeoutMs, query.get("snapshots") === "true"),
    },
  ],
  [
    "/NAME/txns",
    { GET: ({ node, name, timeoutMs }) => commandOwner(node, name, { kind: "txns" }, timeoutMs) },
  ],
  [
    "/NAME/resync",
    {
      POST: ({ node, name, body, timeoutMs }) =>
        commandOwner(
          node,
          name,
          { kind: "resync", mirror: body.text("mirror") ?? null },
          timeoutMs,
        ),
    },
  ],
  ["/NAME/set", { POST: set }],
  ["/NAME/detach", { POST: detach }],
  ["/NAME/add-mirror", { POST: addMirror }],
  ["/NAME/remove-mirror", { POST: removeMirror }],
  ["/NAME/verify", { POST: verify }],
  ["/NAME/recover", { POST: recover }],
  ["/NAME/resize", { POST: resize }],
  ["/NAME/data", { PUT: (asked) => writeBytes(asked, numberIn(asked, "offset"), asked.data) }],
  [
    "/NAME/snapshots",
    {
      GET: (asked) => listSnapshots(asked, asked.query.get("space") === "true"),
      POST: (asked) => takeSnapshot({ ...asked, snapshot: asked.body.text("name") ?? "" }),
    },
  ],
  ["/NAME/snapshots/SNAPSHOT", { DELETE: deleteSnapshot }],
  ["/NAME/snapshots/SNAPSHOT/rollback", { POST: rollBack }],
  [
    "/NAME/snapshots/SNAPSHOT/clone",
    { POST: (asked) => cloneSnapshot(asked, draftOf(asked.body)) },
  ],
  [
    "/NAME/snapshots/SNAPSHOT/changes",
    { GET: (asked) => changedRanges(asked, numberIn(asked, "offset"), asked.query.get("since")) },
  ],
  [
    "/NAME/snapshots/SNAPSHOT/data",
    { GET: (asked) => readBytes(asked, numberIn(asked, "offset"), numberIn(asked, "length")) },
  ],
]);

/** Two writes of volumes take a query parameter. */
export function writeRouteOf(method: string, path: string): WriteRoute {
  const route = `${method} ${path.replace(/^\/volumes\/[^/]+/, "NAME")}`;
  if (route === "PUT NAME/data") return { ...PLAIN_WRITE, parameters: ["offset"] };
  return route === "DELETE NAME" ? { ...PLAIN_WRITE, parameters: ["snapshots"] } : PLAIN_WRITE;
}

export async function answerVolumes(
  request: HttpRequest,
  node: VolumeNode,
  patienceMs: number = DEFAULT_MS,
): Promise<HttpAnswer> {
  const { path, query } = splitTarget(request.target);
  const [name, ...rest] = path.split("/").slice(2);
  const [snapshot = ""] =
    rest[0] === "snapshots" && rest.length > 1 ? rest.splice(1, 1, "SNAPSHOT") : [];
  const methods = routes.get(name === undefined ? "" : ["/NAME", ...rest].join("/"));
  if (methods === undefined)
    throw new EngineError(
      "NOT_FOUND",
      `${path}: the volume routes are ${[...routes.keys()].map((each) => VOLUMES_PATH + each).join(", ")}`,
    );
  const route = Object.hasOwn(methods, request.method) ? methods[request.method] : undefined;
  if (route === undefined) return methodRefused(request.method, Object.keys(methods).join(", "));
  const timeoutMs = Math.min(patienceMs, TIMEOUT_MS_MAX);
  const data =
    request.method === "PUT"
      ? await request.body(TRANSFER_BYTES_MAX, "HTTP_BODY_TOO_LARGE")
      : new Uint8Array(0);
  const task = await readJsonBody(request, (body) =>
    route({ node, name: name ?? "", snapshot, body, query, data, timeoutMs }),
  );
  const result = await promised(task);
  if (!(result instanceof Uint8Array)) return jsonAnswer(200, result);
  const headers = { "content-type": "application/octet-stream", ...NO_STORE };
  return { status: 200, headers, body: result };
}

function numberIn({ query }: Asked, name: string): number {
  const text = query.get(name) ?? "";
  if (/^\d{1,15}$/.test(text)) return Number(text);
  throw new EngineError("USAGE", `the query needs ${name}=BYTES`);
}

function* list({ node }: Asked): Task<object> {
  return { volumes: yield* listVolumes(node) };
}

const draftOf = (body: JsonBody): Omit<VolumeDraft, "sizeBytes"> & { reusesName: boolean } => ({
  name: body.text("name") ?? "",
  mirrors: body.integer("mirrors"),
  on: body.texts("on"),
  writeQuorum: body.integer("writeQuorum"),
  answer: body.text("answer"),
  exclusive: body.flag("exclusive"),
  reusesName: body.flag("reuseName"),
});

function create({ node, body, timeoutMs }: Asked): Task<object> {
  const sizeBytes = body.integer("sizeBytes") ?? 0;
  const draft = { ...draftOf(body), sizeBytes, ifUnused: body.flag("ifUnused") };
  return (function* (): Task<object> {
    return (yield* createVolume(node, draft, timeoutMs)) ?? {};
  })();
}

function set({ node, name, body, timeoutMs }: Asked): Task<object> {
  const settings = {
    answer: body.text("answer"),
    writeQuorum: body.integer("writeQuorum"),
    exclusive: body.choice("exclusive"),
    admit: body.text("admit"),
  };
  return editVolume(node, name, { kind: "set", ...settings }, timeoutMs);
}

function resize({ node, name, body, timeoutMs }: Asked): Task<object> {
  const sizeBytes = body.integer("sizeBytes") ?? 0;
  return editVolume(node, name, { kind: "resize", sizeBytes }, timeoutMs);
}

function detach({ node, name, body, timeoutMs }: Asked): Task<object> {
  const host = body.text("host") ?? "";
  if (!HOST.test(host))
    throw new EngineError(
      "USAGE",
      '"host" must be the address of a client host, as the status shows it',
    );
  return editVolume(node, name, { kind: "detach", host }, timeoutMs);
}

function addMirror({ node, name, body, timeoutMs }: Asked): Task<object> {
  return editVolume(node, name, { kind: "add", node: body.text("node") ?? "" }, timeoutMs);
}

function removeMirror({ node, name, body, timeoutMs }: Asked): Task<object> {
  const edit = { node: body.text("node") ?? "", keepsQuorum: body.flag("keepWriteQuorum") };
  return editVolume(node, name, { kind: "remove", ...edit }, timeoutMs);
}

function verify({ node, name, body, timeoutMs }: Asked): Task<object> {
  const how = {
    first: body.integer("first") ?? 0,
    isDeep: body.flag("deep"),
    repairs: body.flag("repair"),
  };
  return commandOwner(
    node,
    name,
    { kind: "compare", mirrors: body.texts("mirrors") ?? null, ...how },
    timeoutMs,
  );
}

function recover({ node, name, body, timeoutMs }: Asked): Task<object> {
  if (!body.flag("acceptLoss"))
    throw new EngineError("USAGE", 'recovery can lose flushed writes: send {"acceptLoss": true}');
  return recoverVolume(node, name, timeoutMs);
}
