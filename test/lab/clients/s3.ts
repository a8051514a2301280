/** A client that puts, gets and deletes the same few objects as the clients of the other nodes. */
import { randomBytes } from "node:crypto";
import { LOAD_BUCKET } from "../../cluster/service-load.ts";
import { pick } from "../../interop/kv-history.ts";
import { signRaw } from "../../s3/cluster.ts";
import { type LabNode, lab, variable } from "../lab.ts";
import { ask, type History, type LoadClient } from "./client.ts";

const PATHS = Array.from({ length: 24 }, (_, at) => `/${LOAD_BUCKET}/object-${at}`);
/** These give inline objects, small chunks and chunk files. Null is a delete. */
const SIZES = [null, 300, 3_000, 20_000, 60_000, 300_000];
const LARGE_BYTES = 5 * 2 ** 20;
const LARGE_EVERY = 50;

export function s3Client(via: LabNode, history: History): LoadClient {
  const url = `https://${lab.address(via, "s3")}`;
  const keys = {
    accessKey: variable("AWS_ACCESS_KEY_ID"),
    secretKey: variable("AWS_SECRET_ACCESS_KEY"),
  };
  let roundCount = 0;

  function send(
    method: string,
    path: string,
    body: Buffer<ArrayBuffer> | null,
  ): Promise<Buffer | null> {
    const { headers } = signRaw(url, keys, { method, path, body: body ?? "" });
    return ask(`${url}${path}`, { method, headers, body });
  }

  const read = (path: string): Promise<void> =>
    history.read(async () => new Map([[path, await send("GET", path, null)]]));

  return {
    async round() {
      const path = PATHS[pick(PATHS.length)]!;
      const size =
        ++roundCount % LARGE_EVERY === 0 ? LARGE_BYTES : SIZES[roundCount % SIZES.length];
      const body = typeof size === "number" ? randomBytes(size) : null;
      await history.write(new Map([[path, body]]), () =>
        send(body === null ? "DELETE" : "PUT", path, body),
      );
      await read(PATHS[pick(PATHS.length)]!);
    },
    async readAll() {
      for (const path of PATHS) await read(path);
    },
  };
}
