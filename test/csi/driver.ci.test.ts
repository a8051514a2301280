/**
 * The CSI driver as processes, with a real cluster, real mounts on stand-in devices, and an API server
 * that the test plays. The driver has only a token for volumes.
 */
import { afterAll, beforeAll, describe, expect, setDefaultTimeout, test } from "bun:test";
import { existsSync, mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { open, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { authorityBundleOf, issueNodeCertificate } from "../../src/engine/node/tls/x509.ts";
import { authoritySeedOf, validityAt } from "../../src/engine/operations/authority.ts";
import { presentMounts } from "../../src/engine/os/mounts.ts";
import { eventually, until } from "../cluster/eventually.ts";
import { TlsCluster } from "../node/tls/cluster.ts";
import { callSocket, memoryMibOf, PluginProcess, sendBody } from "./plugin-process.ts";
import {
  claim,
  FakeLease,
  FILE_SYSTEM,
  MIB,
  nodeObject,
  RAW_BLOCKS,
  shown,
  TAINTED,
} from "./requests.ts";

setDefaultTimeout(240_000);

const hasTools = process.getuid?.() === 0 && Bun.which("nbdfuse") !== null;

describe.skipIf(!hasTools)("the driver, with root and nbdfuse", () => {
  const stack = new AsyncDisposableStack();
  const nodes = new Map([["m1", nodeObject("True")]]);
  let site = "6f1c1e0a-52f3-4a5e-9d57-0c8f3b7a1d42";
  let live: TlsCluster;
  let env: Record<string, string | undefined>;
  let controller: PluginProcess;
  let m1: PluginProcess;

  const at = (...path: string[]): string => join(live.bench.folder, ...path);
  const start = (name: string, ...words: string[]): PluginProcess => {
    const access = [
      "--cluster",
      `https://127.0.0.1:${live.port("a", 1)}`,
      "--token-file",
      at("csi.token"),
    ];
    const all = [...access, "--service-account", at("account"), ...words];
    return stack.use(new PluginProcess(at(`${name}.sock`), all, env));
  };
  const startNode = (machine: string, ...words: string[]): PluginProcess =>
    start(
      machine,
      "node",
      "--machine",
      machine,
      "--state-dir",
      at(machine),
      "--stand-in",
      ...words,
    );
  const use = (volumeId: string, capability: object = FILE_SYSTEM, machine = "m1") => ({
    ...{ volumeId, capability },
    stagingPath: at(`${machine} staging`, volumeId),
    path: at(`${machine}-pod`, volumeId),
  });
  async function mount(plugin: PluginProcess, request: object): Promise<void> {
    for (const method of ["NodeStageVolume", "NodePublishVolume"] as const)
      for (const _ of [1, 2]) await plugin.ok(method, request);
  }
  async function unmount(plugin: PluginProcess, request: ReturnType<typeof use>): Promise<void> {
    for (const _ of [1, 2]) await plugin.ok("NodeUnpublishVolume", request);
    for (const _ of [1, 2])
      await plugin.ok("NodeUnstageVolume", { ...request, path: request.stagingPath });
    expect(existsSync(request.path)).toBe(false);
  }
  const ownMounts = (): string[] =>
    presentMounts().flatMap(({ point }) => (point.startsWith(at()) ? [point] : []));

  function serveNodes(lease: FakeLease): number {
    const seeds = [authoritySeedOf(new Uint8Array(32).fill(7))] as const;
    const holder = { name: "api", names: ["127.0.0.1"] };
    const pem = issueNodeCertificate(seeds, holder, validityAt(Date.now(), 3_600_000));
    mkdirSync(at("account"), { recursive: true });
    writeFileSync(at("account", "ca.crt"), authorityBundleOf(seeds));
    writeFileSync(at("account", "token"), "pod-token\n");
    const fetch = async (request: Request): Promise<Response> => {
      const { url, headers, method } = request;
      const [kind, name = ""] = new URL(url).pathname.split("/").slice(-2);
      if (headers.get("authorization") !== "Bearer pod-token")
        return Response.json({}, { status: 401 });
      if (kind === "namespaces") return Response.json({ metadata: { name, uid: site } });
      if (kind === "leases") {
        const { status, body } = lease.answer(
          name,
          method === "PUT" ? await request.json() : undefined,
        );
        return Response.json(body, { status });
      }
      if (nodes.has(name)) return Response.json(shown(nodes.get(name)!)(name).body);
      return Response.json({ kind: "Status", details: { name } }, { status: 404 });
    };
    const tls = { cert: pem, key: pem };
    return stack.use(Bun.serve({ hostname: "127.0.0.1", port: 0, tls, fetch })).port!;
  }

  beforeAll(async () => {
    live = stack.use(await new TlsCluster().reserve([..."abc"]));
    for (const name of "abc") live.secure(name);
    await live.formed([..."abc"]);
    await live.logIn();
    const made = await live.ok("token", "create", "csi", "--grant", "volume:pvc-*:rw", "--json");
    writeFileSync(at("csi.token"), JSON.parse(made).token);
    writeFileSync(at("ca.pem"), await live.ok("tls", "ca"));
    env = {
      ...live.bench.env,
      CAIRN_CA: at("ca.pem"),
      KUBERNETES_SERVICE_HOST: "127.0.0.1",
      KUBERNETES_SERVICE_PORT: String(serveNodes(new FakeLease())),
    };
    [controller, m1] = [
      start("controller", "controller"),
      startNode("m1", "--register", at("registry")),
    ];
    await Promise.all([controller.reports("ready"), m1.reports("ready")]);
  });

  afterAll(async () => {
    for (const point of ownMounts().toReversed()) Bun.spawnSync(["umount", "--lazy", point]);
    await stack.disposeAsync();
  });

  test("the plugin registers itself, on sockets that only root can open", async () => {
    const [socket = ""] = readdirSync(at("registry")).map((name) => at("registry", name));
    const { name } = await m1.ok("GetPluginInfo");
    const info = { type: "CSIPlugin", name, endpoint: m1.socket, supportedVersions: ["1.0.0"] };
    expect(await callSocket(socket, "GetInfo")).toEqual({ ...info, code: "OK" });
    expect(await m1.ok("NodeGetInfo")).toMatchObject({ nodeId: "m1" });
    expect([socket, m1.socket].map((path) => statSync(path).mode & 0o777)).toEqual([0o600, 0o600]);
  });

  test("a cut or oversized request, and a name outside the token's grant, get their codes", async () => {
    const replies = [
      await sendBody(controller.socket, "CreateVolume", Buffer.of(0, 0, 0, 0, 9, 1)),
      await controller.call("CreateVolume", claim("x".repeat(65_536))),
      await controller.call("CreateVolume", claim("other")),
      await controller.call("DeleteVolume", { volumeId: "../pvc-é" }),
    ];
    const codes = ["INVALID_ARGUMENT", "INVALID_ARGUMENT", "PERMISSION_DENIED", "OK"];
    expect(replies.map(({ code }) => code)).toEqual(codes);
  });

  test("ext4 is written, snapshotted, restored and deleted", async () => {
    const [db, old] = [use("pvc-db"), use("pvc-old")];
    await controller.ok("CreateVolume", claim("pvc-db"));
    await mount(m1, db);
    writeFileSync(join(db.path, "file"), "monday", { flush: true });
    const { snapshot } = await controller.ok("CreateSnapshot", { ...db, name: "monday" });
    writeFileSync(join(db.path, "file"), "tuesday");
    const { usage } = await m1.ok("NodeGetVolumeStats", db);
    expect(usage[0].total).toBeWithin(20 * MIB, 32 * MIB);
    const reader = { ...db, path: `${db.path}-reader`, readonly: true };
    await mount(m1, reader);
    expect(() => writeFileSync(join(reader.path, "file"), "")).toThrow("EROFS");
    await m1.ok("NodeUnpublishVolume", reader);
    // A container that mounts the machine's root has such copies of its mounts.
    await using monitor = Bun.spawn(["unshare", "--mount", "sh", "-c", "echo; exec sleep 600"]);
    await monitor.stdout.getReader().read();
    const copies = (): string => readFileSync(`/proc/${monitor.pid}/mountinfo`, "utf8");
    expect(copies()).toContain("staging/pvc-db");
    await unmount(m1, db);
    expect(copies()).not.toContain("pvc-db");

    const source = { snapshot: { id: snapshot.snapshotId } };
    await controller.ok("CreateVolume", claim("pvc-old", 32, { source }));
    await controller.ok("DeleteSnapshot", snapshot);
    await controller.ok("DeleteVolume", db);
    await mount(m1, old);
    expect(readFileSync(join(old.path, "file"), "utf8")).toBe("monday");
    await unmount(m1, old);
    await controller.ok("DeleteVolume", old);
    expect([ownMounts(), readdirSync(at("m1"))]).toEqual([[], ["plugin.lock"]]);
  });

  test("a copy of this Kubernetes deletes nothing, and doctor names a volume that its keys lack", async () => {
    const names = ["pvc-bound", "pvc-lost", "pvc-new", "pvc-renamed"];
    for (const name of names) {
      const parameters = {
        "csi.storage.k8s.io/pvc/name": name,
        "csi.storage.k8s.io/pvc/namespace": "shop",
      };
      await controller.ok("CreateVolume", claim(name, 16, { parameters }));
    }
    const markOf = async (): Promise<string> =>
      JSON.parse((await live.probe("b", "/volumes/pvc-lost?consistency=linearizable")).text)
        .siteMark;
    await eventually(markOf, Boolean, 60_000);
    const own = env;
    env = { ...own, KUBERNETES_SERVICE_PORT: String(serveNodes(new FakeLease())) };
    await using copy = await start("copy", "controller").reports("ready");
    env = own;
    const refusal = await copy.call("DeleteVolume", { volumeId: "pvc-lost" });
    expect(refusal.message).toContain("older copy");

    const lost = async (): Promise<string[]> =>
      JSON.parse((await live.probe("a", "/doctor")).text).lostClaims;
    await live.ok("kv", "put", "/registry/namespaces/kube-system", "the UID of another");
    expect(await lost()).toEqual([]);
    const objects = {
      "namespaces/kube-system": `uid ${site}`,
      "persistentvolumes/pvc-bound": "",
      "persistentvolumes/by-hand": "handle pvc-renamed",
      "persistentvolumeclaims/shop/pvc-new": "uid new",
      "persistentvolumeclaims/shop/pvc-lost": "an older claim of that name",
    };
    for (const [key, value] of Object.entries(objects))
      await live.ok("kv", "put", `/registry/${key}`, value);
    await eventually(lost, (found) => found.join() === "pvc-lost");
    const { stdout } = await live.bench.run("doctor");
    expect(stdout).toContain("volume pvc-lost has lost its claim shop/pvc-lost");
    for (const volumeId of names) await controller.ok("DeleteVolume", { volumeId });
  });

  test("an aborted ext4 is mounted anew for the next pod, once the old one has left", async () => {
    const db = use("pvc-aborted");
    const next = { ...db, path: `${db.path}-next` };
    await controller.ok("CreateVolume", claim("pvc-aborted"));
    await mount(m1, db);
    writeFileSync(join(db.path, "file"), "monday", { flush: true });
    Bun.spawnSync(["mount", "-o", "remount,abort", db.stagingPath]);
    expect(() => writeFileSync(join(db.path, "other"), "")).toThrow(/EROFS|EIO/);
    expect((await m1.call("NodePublishVolume", next)).message).toContain("delete that pod");
    await m1.ok("NodeUnpublishVolume", db);
    await m1.ok("NodePublishVolume", next);
    writeFileSync(join(next.path, "other"), "tuesday", { flush: true });
    expect(readFileSync(join(next.path, "file"), "utf8")).toBe("monday");
    await unmount(m1, next);
    await controller.ok("DeleteVolume", db);
  });

  test("raw blocks are cloned into a larger claim, and move only off a Node that is given up", async () => {
    const [first, moved] = [use("pvc-raw", RAW_BLOCKS), use("pvc-raw", RAW_BLOCKS, "m2")];
    const write = async (path: string, text: string): Promise<void> => {
      await using file = await open(path, "r+");
      await file.write(text.padEnd(4_096), 0);
      await file.sync();
    };
    const read = (path: string): string => readFileSync(path).toString("latin1", 0, 4_096).trim();
    await controller.ok("CreateVolume", claim("pvc-raw", 16, { capabilities: [RAW_BLOCKS] }));
    await mount(m1, first);
    await write(first.path, "from m1");
    const m2 = await startNode("m2").reports("ready");
    expect((await m2.call("NodeStageVolume", moved)).message).toStartWith(
      "pvc-raw is in use on m1",
    );
    expect((await controller.call("DeleteVolume", first)).code).toBe("FAILED_PRECONDITION");
    nodes.delete("m1");
    expect((await m2.call("NodeStageVolume", moved)).message).toStartWith("m1 is still connected");
    nodes.set("m1", TAINTED);
    await mount(m2, moved);
    expect(() => readFileSync(first.path)).toThrow("EIO");
    await expect(write(first.path, "too late")).rejects.toThrow();
    await unmount(m1, first);

    const copy = use("pvc-copy", RAW_BLOCKS);
    await controller.ok(
      "CreateVolume",
      claim("pvc-copy", 20, { source: { volume: { id: "pvc-raw" } } }),
    );
    await mount(m1, copy);
    expect([read(moved.path), read(copy.path)]).toEqual(["from m1", "from m1"]);
    expect((await m1.ok("NodeGetVolumeStats", copy))["usage"]).toMatchObject([{ total: 20 * MIB }]);
    await Promise.all([unmount(m1, copy), unmount(m2, moved)]);
    for (const each of [first, copy]) await controller.ok("DeleteVolume", each);
    expect([ownMounts(), await live.ok("volume", "list", "--json")]).toEqual([
      [],
      expect.not.stringContaining("pvc-"),
    ]);
  });

  test("a second Kubernetes gets a volume only by a transfer, once the first has let go", async () => {
    const [db, taken] = [use("pvc-site"), use("pvc-site", FILE_SYSTEM, "other")];
    await controller.ok("CreateVolume", claim("pvc-site"));
    await mount(m1, db);
    writeFileSync(join(db.path, "file"), "monday", { flush: true });
    const [first, second] = [site, "00000000-0000-4000-8000-000000000002"];
    site = second;
    const other = await startNode("other").reports("ready");
    const { code, message } = await other.call("NodeStageVolume", taken);
    site = first;
    expect(code).toBe("FAILED_PRECONDITION");
    const line = /`cairn (.*)`/.exec(message!)![1]!.split(" ");
    await expect(live.ok(...line)).rejects.toThrow("pvc-site is in use on m1");
    await unmount(m1, db);
    expect(await live.ok(...line)).toContain(`pvc-site belongs to ${second}`);
    await mount(other, taken);
    expect(readFileSync(join(taken.path, "file"), "utf8")).toBe("monday");
    await unmount(other, taken);
    expect((await controller.call("DeleteVolume", db)).code).toBe("FAILED_PRECONDITION");
    expect(await live.ok("volume", "status", "pvc-site")).toContain(`the Kubernetes ${second}`);
    await live.ok("volume", "delete", "pvc-site", "--yes");
  });

  test("a volume's process gives back the memory of a burst of writes", async () => {
    const burst = use("pvc-burst", RAW_BLOCKS);
    await controller.ok("CreateVolume", claim("pvc-burst", 32, { capabilities: [RAW_BLOCKS] }));
    await mount(m1, burst);
    const [pid = 0] = m1.attachPids();
    const beforeMib = memoryMibOf(pid, "Pss_Anon");
    writeFileSync(burst.path, Buffer.alloc(16 * MIB, "data"), { flag: "r+", flush: true });
    const addedMib = (): number => memoryMibOf(pid, "Pss_Anon") - beforeMib;
    expect(await eventually(addedMib, (mib) => mib < 8, 90_000)).toBeLessThan(8);
    await unmount(m1, burst);
    await controller.ok("DeleteVolume", burst);
  });

  test("a pod's write that waits for a deleted token lands with the next one", async () => {
    const db = use("pvc-token");
    await controller.ok("CreateVolume", claim("pvc-token"));
    await mount(m1, db);
    const pids = m1.attachPids();
    await live.ok("token", "delete", "csi", "--yes");
    await until(() => m1.output.includes("the token is wrong"));
    const writing = writeFile(join(db.path, "file"), "kept", { flush: true });
    const made = await live.ok("token", "create", "csi", "--grant", "volume:pvc-*:rw", "--json");
    writeFileSync(at("csi.token"), JSON.parse(made).token);
    await writing;
    expect(m1.attachPids()).toEqual(pids);
    const validation = { ...db, capabilities: [FILE_SYSTEM] };
    await eventually(
      () =>
        Promise.all([
          m1.call("NodeStageVolume", db),
          controller.call("ValidateVolumeCapabilities", validation),
        ]),
      (replies) => replies.every(({ code }) => code === "OK"),
    );
    await unmount(m1, db);
    await mount(m1, db);
    expect(readFileSync(join(db.path, "file"), "utf8")).toBe("kept");
    await unmount(m1, db);
    await controller.ok("DeleteVolume", db);
  });

  test("a second plugin waits for the first, and fails at once if the cluster refuses it", async () => {
    const good = readFileSync(at("csi.token"), "utf8");
    writeFileSync(at("wrong.token"), `${good.slice(0, -4)}0000`);
    const words = ["node", "--machine", "m1", "--state-dir", at("m1"), "--stand-in"];
    const access = [
      "--cluster",
      `https://127.0.0.1:${live.port("a", 1)}`,
      "--token-file",
      at("wrong.token"),
    ];
    await using refused = new PluginProcess(m1.socket, [...words, ...access], env);
    expect(await refused.child.exited).toBeGreaterThan(0);
    const next = await startNode("m1").reports("waiting");
    await m1.ok("Probe");
    expect(next.output).not.toContain('"ready"');
    await m1[Symbol.asyncDispose]();
    await (await next.reports("ready")).ok("Probe");
    expect([m1.child.exitCode, readdirSync(at("registry"))]).toEqual([0, []]);
  });

  test("of two waiting plugins, one takes over from a killed one, and a signal ends the other", async () => {
    const first = await startNode("m3").reports("ready");
    const waiting = await Promise.all([1, 2].map(() => startNode("m3").reports("waiting")));
    const isReady = ({ output }: PluginProcess): boolean => output.includes('"ready"');
    first.child.kill("SIGKILL");
    await until(() => waiting.some(isReady));
    const other = waiting.find((each) => !isReady(each))!;
    await other[Symbol.asyncDispose]();
    expect([other.child.exitCode, isReady(other)]).toEqual([143, false]);
    // The lock has outlived the child that waited for it.
    await startNode("m3").reports("waiting");
    await first.ok("Probe");
  });

  test("a cluster whose files are missing is an outage, and not a deleted volume", async () => {
    const words = ["controller", "--cluster", at("missing")];
    await using lost = await new PluginProcess(at("lost.sock"), words, env).reports("ready");
    expect((await lost.call("DeleteVolume", { volumeId: "pvc-db" })).code).toBe("UNAVAILABLE");
  });
});
