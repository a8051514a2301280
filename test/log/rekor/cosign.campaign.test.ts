/** cosign signs and attests against three nodes while the primary is killed, and two verifiers check its bundles offline. */
import { expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { eventually } from "../../cluster/eventually.ts";
import { SettingsCluster } from "../../cluster/from-settings.ts";
import type { Ran } from "../../node/up-bench.ts";
import { ecdsaSigner, postEntry } from "./requests.ts";

const NAMES = ["a", "b", "c"];
const REKOR = { "log-origin": "127.0.0.1", "log-kind": "rekor" };
/** A Python that has the package sigstore. */
const PYTHON = process.env["SIGSTORE_PYTHON"];
const TRUST = ["--trusted-root", "trusted_root.json"];
const SIGN = ["--yes", "--key", "cosign.key", "--signing-config", "signing_config.json", ...TRUST];
const VERIFY = ["--key", "cosign.pub", ...TRUST];
const ATTEST = ["--type", "custom"];

const logUrlOf = (cluster: SettingsCluster, name: string): string =>
  `http://127.0.0.1:${cluster.port(name, 2)}/log`;

/** Runs a tool in a folder that is also its home. The files there name only loopback addresses. */
async function runIn(cwd: string, command: readonly string[]): Promise<Ran> {
  const env = { PATH: process.env["PATH"], HOME: cwd, COSIGN_PASSWORD: "" };
  const child = Bun.spawn([...command], { cwd, env, stdout: "pipe", stderr: "pipe" });
  const [stdout, stderr] = await Promise.all([child.stdout.text(), child.stderr.text()]);
  return { stdout, stderr, status: await child.exited };
}

test.skipIf(Bun.which("cosign") === null || PYTHON === undefined)(
  "cosign signs through a failover, and it and sigstore-python verify the bundles offline",
  async () => {
    await using cluster = await new SettingsCluster().reserve(NAMES);
    const { folder } = cluster.bench;
    const cosign = async (...words: string[]): Promise<void> => {
      const { status, stderr } = await runIn(folder, ["cosign", ...words]);
      expect(status, stderr).toBe(0);
    };
    for (const name of NAMES) cluster.begin(name, NAMES, REKOR);
    await cluster.formed(NAMES);
    const sigstore = ["log", "sigstore", "--url", logUrlOf(cluster, "b")];
    expect(await cluster.run(...sigstore, "--output", folder)).toMatchObject({ status: 0 });
    writeFileSync(join(folder, "trust.json"), (await cluster.run(...sigstore)).stdout);
    writeFileSync(join(folder, "app.tar"), "an artifact");
    writeFileSync(join(folder, "predicate.json"), '{"builder":"ci"}');
    await cosign("generate-key-pair");

    const bundles: string[] = [];
    const signBoth = async (round: string): Promise<void> => {
      const [signed, attested] = [`${round}.signed.json`, `${round}.attested.json`];
      bundles.push(signed, attested);
      const predicate = ["--predicate", "predicate.json", ...ATTEST];
      await Promise.all([
        cosign("sign-blob", ...SIGN, "--bundle", signed, "app.tar"),
        cosign("attest-blob", ...SIGN, ...predicate, "--bundle", attested, "app.tar"),
      ]);
    };
    await signBoth("before");
    // The primary signs nothing from here on, so these requests can end only under its successor.
    await cluster.signal("a", "SIGSTOP");
    await Promise.all([signBoth("during"), cluster.signal("a", "SIGKILL")]);
    await signBoth("after");
    const status = JSON.parse((await cluster.probe("b", "/status")).text);
    expect([status.log.epoch > 1, status.log.publishedSize]).toEqual([true, bundles.length]);
    await cluster.stop("b", "c");

    for (const bundle of bundles) {
      const verb = bundle.includes("signed")
        ? ["verify-blob"]
        : ["verify-blob-attestation", ...ATTEST];
      await cosign(...verb, ...VERIFY, "--bundle", bundle, "app.tar");
    }
    const python = [PYTHON!, join(import.meta.dir, "verify-bundle.py"), ".", "app.tar"];
    const checked = await runIn(folder, [...python, ...bundles]);
    expect(checked.stdout.trim().split("\n").sort(), checked.stderr).toEqual([..."012345"]);

    const damaged = JSON.parse(readFileSync(join(folder, "after.signed.json"), "utf8"));
    damaged.verificationMaterial.tlogEntries[0].inclusionProof.hashes[0] = btoa("x".repeat(32));
    writeFileSync(join(folder, "damaged.json"), JSON.stringify(damaged));
    const verifyBlob = ["cosign", "verify-blob", ...VERIFY, "app.tar", "--bundle"];
    for (const verifier of [verifyBlob, python]) {
      const { status, stderr } = await runIn(folder, [...verifier, "damaged.json"]);
      expect([status, stderr]).toEqual([1, expect.stringContaining("root")]);
    }
  },
  300_000,
);

test("a log whose only entry has a receipt and is not signed stays plain", async () => {
  await using cluster = await new SettingsCluster().reserve(NAMES);
  const add = async (body: string): Promise<number> =>
    (await fetch(`${logUrlOf(cluster, "b")}/add`, { method: "POST", body })).status;
  for (const name of NAMES) cluster.begin(name, NAMES, { "no-merge": true });
  await cluster.passes("/health", ...NAMES);
  expect(await add("unsigned")).toBe(202);
  await cluster.stop(...NAMES);
  for (const name of NAMES) cluster.begin(name, NAMES, { "no-merge": true, ...REKOR });
  await cluster.says("b", "log.rekor is ignored");
  await cluster.says("b", "the log keeps the origin that it was founded with");
  await cluster.passes("/health", ...NAMES);
  expect((await postEntry(logUrlOf(cluster, "b"), ecdsaSigner().hashed("a"))).status).toBe(404);
  expect(await add("another")).toBe(202);
  await eventually(
    async () => (await cluster.run("doctor")).stdout,
    (text) => text.includes("log: b: log.rekor is ignored"),
  );
}, 180_000);
