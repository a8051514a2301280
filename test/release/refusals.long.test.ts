/** What refuses a node of an earlier release, against made-up nodes in this process. */
import { expect, test } from "bun:test";
import { EngineError } from "../../src/engine/base/errors.ts";
import { nodeId } from "../../src/engine/base/ids.ts";
import { S3Client } from "../../src/engine/client/s3.ts";
import { openPlace } from "../../src/engine/client/watch/place.ts";
import { immediateTask, toPromise } from "../../src/engine/host/task.ts";
import { type Admitter, admitApplicant } from "../../src/engine/operations/join/admission.ts";
import type { ClusterMap } from "../../src/engine/paxos/cluster/cluster-map.ts";
import { FLOOR_FORMAT, RELEASE_FORMAT } from "../../src/engine/paxos/cluster/finalized.ts";
import { Founder } from "../../src/engine/paxos/cluster/founding.ts";
import { BUCKET_HEADER, HISTORY_HEADER } from "../../src/engine/s3/metadata/feed/copies.ts";
import { replicatedKeys } from "../../src/engine/store/keys.ts";
import { type Export, Handshake } from "../../src/engine/volume/nbd/handshake.ts";
import { publicKeysOf } from "../../src/engine/wire/identity.ts";
import type { Answer } from "../../src/engine/wire/messages.ts";
import { cairn, emptyFolder } from "../cli/run-cairn.ts";
import { Cluster } from "../cluster/cluster.ts";

const serve = (fetch: () => Response, port = 0) =>
  Bun.serve({ hostname: "127.0.0.1", port, fetch });

/** Asks a member of a cluster in `format` to admit an empty node. Returns the outcome, and what was changed for it. */
async function admit(format: number, release: number | undefined): Promise<string[]> {
  const [id, birth] = [nodeId("d"), new Uint8Array(8)];
  const changes: string[] = [];
  const formatKey = replicatedKeys.serviceFormat("cluster");
  const admitter: Admitter = {
    name: nodeId("a"),
    isFounder: true,
    mark() {},
    map: () => ({ members: [], nonVoters: [] }) as unknown as ClusterMap,
    row: (key) => (Bun.deepEquals(key, formatKey) ? Uint8Array.of(format) : null),
    listed: () => null,
    isPrimary: () => false,
    hasLogKey: () => true,
    protections: () => [],
    ask({ kind }) {
      if (kind !== "cluster.read") changes.push(kind);
      return immediateTask(() => ({ kind: "cluster.is" }) as Answer);
    },
    askBack: () => immediateTask(() => new Founder(id, birth.toHex(), "").report()),
    makeRoom: () => immediateTask(() => void changes.push("roles")),
  };
  const address = { peer: "d:1", admin: "d:2", log: "d:3" };
  const keys = publicKeysOf(new Uint8Array(32));
  const applicant = { id, birth, ...keys, address, release, protection: { has: [], waives: [] } };
  const outcome = await toPromise(admitApplicant(admitter, applicant)).catch((error) =>
    error instanceof EngineError ? error.code : Promise.reject(error),
  );
  return [outcome, ...changes];
}

test("an empty node that cannot read the cluster's format is refused before any change", async () => {
  const invited = ["invited", "roles", "cluster.invite"];
  expect(await admit(RELEASE_FORMAT, FLOOR_FORMAT)).toEqual(["OLD_RELEASE"]);
  expect(await admit(RELEASE_FORMAT, RELEASE_FORMAT)).toEqual(invited);
  expect(await admit(FLOOR_FORMAT, FLOOR_FORMAT)).toEqual(invited);
  expect(await admit(FLOOR_FORMAT, undefined)).toEqual(["OLD_RELEASE"]);
});

test("`node install` refuses beside a member of 0.9.0 while it plans, so before any drain", async () => {
  await using cluster = await new Cluster().open();
  await cluster.stopUp();
  let release = "0.9.0";
  const status = () => Response.json({ id: "b", version: `cairn ${release} (unknown)` });
  using _peer = serve(status, Number(new URL(cluster.admin("b")).port));
  const own = ["--dir", cluster.path("a"), "--user", `${process.geteuid?.()}`];
  const plan = () => cairn(["node", "install", "--dry-run", ...own]);
  expect((await plan()).stderr).toContain("error[OLD_RELEASE]: b runs 0.9.0 or older");
  release = "0.10.0";
  expect(await plan()).toMatchObject({ status: 0 });
}, 60_000);

test("a command refuses a node whose header has a number below the floor", async () => {
  const answer = { id: "a", version: "cairn 0.9.0 (unknown)", ready: true, missing: [] };
  const headers = { "x-cairn-release": String(FLOOR_FORMAT - 1) };
  using node = serve(() => Response.json(answer, { headers }));
  const { stderr } = await cairn(["kv", "put", "k", "v", "--cluster", node.url.origin]);
  expect(stderr).toContain("a runs 0.9.0 or older");
});

test("`node finalize` does not take a node of 0.10.0 at its word that all is finalized", async () => {
  const answer = { id: "a", version: "cairn 0.10.0 (unknown)", ready: true, missing: [] };
  using node = serve(() =>
    Response.json({ ...answer, isFinalized: true, obstacle: null, release: FLOOR_FORMAT }),
  );
  const { stderr } = await cairn(["node", "finalize", "--yes", "--cluster", node.url.origin]);
  expect(stderr).toContain("error[NOT_READY]: finalizing needs every node to run this release");
});

test("`volume attach --nodes` refuses a node whose answer lacks what 0.8.0 added", async () => {
  const lineage = { identity: "1", history: [], isHolder: false };
  const served = { name: "v", description: "", sizeBytes: 1 << 20, isReadOnly: false, lineage };
  const find = () => immediateTask(() => served as unknown as Export);
  using node = Bun.listen<Handshake<Export>>({
    hostname: "127.0.0.1",
    port: 0,
    socket: {
      open(socket) {
        socket.data = new Handshake<Export>({
          write: (bytes) => void socket.write(bytes),
          close: () => void socket.end(),
          list: () => immediateTask(() => []),
          find,
          open: find,
          start() {},
        });
      },
      data: ({ data }, chunk) => data.push(chunk),
    },
  });
  await using folder = await emptyFolder();
  const line = `volume attach v --socket v.sock --nodes nbd://127.0.0.1:${node.port}`;
  const { stderr } = await cairn(line.split(" "), { folder: folder.path });
  expect(stderr).toContain("error[OLD_RELEASE]: v: its node runs 0.9.0 or older");
});

test("a watched copy refuses a gateway that does not tell its bucket's history", async () => {
  const headers: Record<string, string> = { [BUCKET_HEADER]: "1" };
  using gateway = serve(() => new Response(null, { headers }));
  const access = { url: gateway.url.origin, region: "us-east-1", accessKey: "k", secretKey: "s" };
  const address = { client: new S3Client(access, 60_000), bucket: "docs", prefix: "" };
  await expect(openPlace(address)).rejects.toMatchObject({ code: "OLD_RELEASE" });
  headers[HISTORY_HEADER] = "0";
  expect(await openPlace(address)).toMatchObject({ identity: "1", history: "0" });
});
