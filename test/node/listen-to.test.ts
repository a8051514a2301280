/** What `up` hears of a node that starts: it waits while the node says something, and no longer. The clock is the test's. */
import { afterEach, beforeEach, expect, jest, test } from "bun:test";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { readNodeOutput, readyDeadline } from "../../src/engine/node/up/cluster-processes.ts";
import { pendingStep } from "../../src/engine/operations/missing.ts";

beforeEach(() => void jest.useFakeTimers());
afterEach(() => void jest.useRealTimers());

/** A process's stream, to be written to by hand. */
function stream(): {
  readonly readable: ReadableStream<Uint8Array<ArrayBuffer>>;
  say(text: string): Promise<void>;
} {
  const { readable, writable } = new TransformStream<Uint8Array<ArrayBuffer>>();
  const writer = writable.getWriter();
  return { readable, say: (text) => writer.write(new Uint8Array(utf8(text))) };
}

test("a node that rechecks its store for minutes is awaited while it reports progress", async () => {
  const [stdout, stderr] = [stream(), stream()];
  let heard = Promise.withResolvers<string>();
  const { ready } = readNodeOutput({ stdout: stdout.readable, stderr: stderr.readable }, (line) =>
    heard.resolve(line),
  );
  for (let minute = 0; minute < 5; minute++) {
    jest.advanceTimersByTime(59_000);
    await stderr.say(`${minute} so far\n`);
    expect(await heard.promise).toBe(`${minute} so far`);
    heard = Promise.withResolvers();
  }
  await stdout.say('{"event":"ready","id":"a","pid":1,"log":"x"}\n');
  expect(await ready).toMatchObject({ id: "a" });
});

test("a node that is silent for a minute is given up", async () => {
  const { ready } = readNodeOutput(
    { stdout: stream().readable, stderr: stream().readable },
    () => {},
  );
  jest.advanceTimersByTime(60_000);
  expect(await ready).toBeNull();
});

test("a node that copies a large store is awaited while its copy advances", async () => {
  jest.useRealTimers();
  const deadline = readyDeadline();
  const untilMs = async (name: string, detail: string): Promise<number> => {
    await Bun.sleep(2);
    return deadline(
      JSON.stringify({ ready: false, missing: [pendingStep("store", name, 20, detail)] }),
    );
  };
  const first = await untilMs("quorum", "no answer from b");
  expect(await untilMs("quorum", "no answer from b, c")).toBe(first);
  expect(deadline("ECONNREFUSED")).toBe(first);
  const copying = await untilMs("sync", "copying: 1 chunks");
  expect(copying).toBeGreaterThan(first);
  const further = await untilMs("sync", "copying: 2 chunks");
  expect(further).toBeGreaterThan(copying);
  for (const again of ["copying: 2 chunks", "copying: 1 chunks"])
    expect(await untilMs("sync", again)).toBe(further);
});
