/** `cairn debug waiting` and `doctor` say what the requests at a real node wait for, while its peers hang. */

import { expect, setDefaultTimeout, test } from "bun:test";
import { NbdClient } from "../../src/engine/client/nbd.ts";
import { liveCluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";

setDefaultTimeout(90_000);
const live = liveCluster();

const signalPeers = (name: "SIGSTOP" | "SIGCONT"): void => {
  for (const id of ["b", "c"]) process.kill(live.node(id).pid, name);
};

test("an idle node lists nothing, and an unknown node is refused", async () => {
  const { stdout } = await eventually(
    () => live.run("debug", "waiting"),
    (ran) => ran.stdout.split("nothing waits").length === 4,
  );
  expect(stdout).toBe("nothing waits at a\nnothing waits at b\nnothing waits at c\n");
  expect((await live.run("debug", "waiting", "z")).stderr).toContain("the nodes are a, b, c");
});

test("garbage is listed with its guard until it is collected", async () => {
  await live.run("s3", "mb", "docs");
  await live.run("s3", "put", import.meta.resolveSync("../../CHANGELOG.md"), "docs/x");
  await live.run("s3", "delete", "docs/x");
  const owed = /^collection of chunk \S+ at a: .*grace period of 60 minutes/m;
  const list = async () => (await live.run("debug", "waiting", "a")).stdout;
  await eventually(list, (text) => owed.test(text));
  expect((await live.run("s3", "gc", "--grace", "0", "--yes")).status).toBe(0);
  expect(await list()).not.toContain("collection");
});

test("each service's requests name the peers that they wait for, and only the command shows keys", async () => {
  expect((await live.run("volume", "create", "v", "--size", "16M", "--on", "a,b,c")).status).toBe(
    0,
  );
  using disk = await NbdClient.connect(`nbd://${live.listen("a").nbd}/v`);
  await disk.write(0, new Uint8Array(4_096));
  const key = "secret\u001b[2J";
  // A request fails after its timeout, so each look sends new ones.
  const send = (): void => {
    const ignore = (): void => {};
    const put = { method: "PUT", body: "1" };
    fetch(`${live.admin("a")}/kv/${encodeURIComponent(key)}`, put).catch(ignore);
    live.run("log", "add", import.meta.path, "--node", "a", "--timeout", "3s").catch(ignore);
  };
  const saying = (words: string[], wanted: RegExp): Promise<string> =>
    eventually(
      async () => {
        send();
        return (await live.run(...words, "--timeout", "2s")).stdout;
      },
      (text) => wanted.test(text),
    );
  signalPeers("SIGSTOP");
  const flushed = disk.flush();
  try {
    const list = ["debug", "waiting", "a"];
    const puts = await saying(
      list,
      /^kv\.put "secret.*" at a, after .*: waits for .*b, c; gives up in/m,
    );
    expect(puts).not.toContain("\u001b");
    await saying(list, /^flush of volume v at a, after .*: waits for .*, from [bc]/m);
    await saying(list, /^add at a, after .*: waits for copies of its entries/m);
    await saying(["doctor"], /^flush of volume v at a, after .*: waits for/m);
    expect(await saying(["doctor", "--json"], /"kv\.put"/)).not.toContain("secret\\u001b");
  } finally {
    signalPeers("SIGCONT");
  }
  await flushed;
});
